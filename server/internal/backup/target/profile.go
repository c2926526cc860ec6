package target

import (
	"cmp"
	"fmt"
	"os"
	"regexp"

	"github.com/aws/aws-sdk-go-v2/config"
)

// profileFiles are AWS's config file and its credentials file.
type profileFiles [2]struct{ path, text string }

// unreadablePattern matches what makes the SDK silently skip a profile, and go on to other credentials.
var unreadablePattern = regexp.MustCompile(`\x{feff}|\x00|\r[^\r\n]`)

// readProfileFiles reads the files that the SDK will read.
func readProfileFiles() (files profileFiles, _ error) {
	files[0].path = cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	files[1].path = cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())
	for i, f := range files {
		data, _ := os.ReadFile(f.path) // the SDK too skips a file that it can't open
		if files[i].text = string(data); unreadablePattern.Match(data) {
			return files, fmt.Errorf("%s has a byte order mark, is in UTF-16, or ends lines with CR alone: save it as plain UTF-8", f.path)
		}
	}
	return files, nil
}

// stylePattern matches a section that has an addressing_style. Its groups are the name of the profile and the style.
var stylePattern = regexp.MustCompile(`(?m)^\[(?:profile +)?(.+?)\].*(?:\n(?:[^\[\n].*)?)*?\n[ \t]+addressing_style *= *(path|virtual)`)

// pathStyle returns the addressing_style of the selected profile, which the SDK doesn't report.
func (files profileFiles) pathStyle() (style PathStyle) {
	for _, m := range stylePattern.FindAllStringSubmatch(files[0].text+"\n"+files[1].text, -1) {
		if m[1] == cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default") {
			style = PathStyleOf(m[2] == "path")
		}
	}
	return style
}
