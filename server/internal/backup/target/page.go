package target

import "strings"

// Page is one page of a folder's listing. As in S3, a subfolder sorts as if its name ended with a slash, so the folder
// "a" comes after the file "a.b". The S3 server SeaweedFS uses the opposite order, so a page from it that starts after
// "a.b" lacks the folder "a".
type Page struct {
	Files   []File   `json:"files"`
	Folders []string `json:"folders,omitempty"` // relative to the target, without a slash at the end
	More    bool     `json:"more"`              // there may be another page, which begins after the last name
}

// follows reports whether entry belongs in a listing that starts after the given name. An entry is a file name, or a
// folder name with a trailing slash.
func follows(entry, after string) bool {
	name := strings.TrimSuffix(entry, "/")
	return entry > after && name != after && checkName(name) == nil
}

// NewPage builds a [Target.ReadDir] result from a recursive listing of the folder. Names that end in a slash are
// folders.
func NewPage(files []File, folder, after string, limit int) Page {
	below, _ := folderPrefix(folder)
	var entries []File
	for _, f := range files {
		rest, ok := strings.CutPrefix(f.Name, below)
		if child, _, deeper := strings.Cut(rest, "/"); deeper {
			f = File{Name: below + child + "/"}
		}
		if ok && rest != "" && follows(f.Name, after) {
			entries = append(entries, f)
		}
	}
	var page Page
	for i, f := range sortByName(entries) {
		if page.More = limit > 0 && i == limit; page.More {
			break
		}
		if name, ok := strings.CutSuffix(f.Name, "/"); ok {
			page.Folders = append(page.Folders, name)
		} else {
			page.Files = append(page.Files, f)
		}
	}
	return page
}
