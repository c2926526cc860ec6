package target

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

var errEndlessListing = errors.New("the server's listing does not advance to the next page")

func (b *bucket) List(ctx context.Context, folder string) ([]File, error) {
	files, _, err := b.list(ctx, folder, "", "", 0)
	// Drop the placeholder objects that other programs create for folders.
	files = slices.DeleteFunc(files, func(f File) bool { return strings.HasSuffix(f.Name, "/") })
	return sortByName(files), b.wrap("list", folder, err)
}

func (b *bucket) ReadDir(ctx context.Context, folder, after string, limit int) (Page, error) {
	entries, more, err := b.list(ctx, folder, "/", after, limit)
	page := NewPage(entries, folder, after, limit)
	page.More = page.More || more
	return page, b.wrap("list", folder, err)
}

// list returns the objects and common prefixes below a folder. It may stop after limit entries.
func (b *bucket) list(ctx context.Context, folder, delimiter, after string, limit int) (entries []File, more bool, _ error) {
	below, err := folderPrefix(folder)
	if err != nil {
		return nil, false, err
	}
	seen := map[string]bool{}
	for token := ""; !seen[token]; {
		seen[token] = true
		var page []File
		if page, token, err = b.listPage(ctx, below, delimiter, after, token, 0); err != nil {
			return nil, false, err
		}
		entries = append(entries, slices.DeleteFunc(page, func(f File) bool { return !follows(f.Name, after) })...)
		if token == "" {
			return entries, false, nil
		}
		if limit > 0 && len(entries) >= limit {
			if sorted, err := b.listsByName(ctx, below, entries); sorted || err != nil {
				return entries, true, err
			}
		}
	}
	return nil, false, errEndlessListing
}

// listPage fetches one page of a listing. The continuation token, next, is empty on the last page. Earlier pages may
// have no entries.
func (b *bucket) listPage(ctx context.Context, below, delimiter, after, token string, size int) (entries []File, next string, _ error) {
	var start string
	if after > below && token == "" {
		start = b.prefix + after + " " // given an existing key, rclone would skip all older files
	}
	var page minio.ListBucketV2Result
	err := b.do(ctx, func(c *call) (err error) {
		page, err = c.client.ListObjectsV2(b.name, b.prefix+below, start, token, delimiter, size)
		return err
	})
	for _, p := range page.CommonPrefixes {
		page.Contents = append(page.Contents, minio.ObjectInfo{Key: p.Prefix})
	}
	for _, o := range page.Contents {
		if rest, ok := strings.CutPrefix(o.Key, b.prefix+below); ok && rest != "" {
			entries = append(entries, File{below + rest, o.Size, strings.Trim(o.ETag, `"`)})
		}
	}
	if page.IsTruncated {
		next = page.NextContinuationToken // the client has checked that there is one
	}
	return entries, next, err
}

// listsByName reports whether the S3 server sorts listings by name, so that later pages can't have earlier names. Not
// all servers do: rclone sorts by time. To find out, listsByName requests a listing that starts after the given
// entries, and checks that the response does start there. The result is cached.
func (b *bucket) listsByName(ctx context.Context, below string, entries []File) (bool, error) {
	if known := b.sorted.Load(); known != nil {
		return *known, nil
	}
	last := slices.MaxFunc(entries, compareNames).Name
	page, _, err := b.listPage(ctx, below, "/", last, "", 1)
	sorted := len(page) == 0 || page[0].Name > last
	if err == nil {
		b.sorted.Store(&sorted)
	}
	return sorted, err
}
