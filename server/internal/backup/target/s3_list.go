package target

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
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
func (b *bucket) list(ctx context.Context, folder, delimiter, after string, limit int) (_ []File, more bool, _ error) {
	below, err := folderPrefix(folder)
	if err != nil {
		return nil, false, err
	}
	return b.listPrefix(ctx, below, delimiter, after, limit)
}

// listPrefix is like list, but for all names that begin with below.
func (b *bucket) listPrefix(ctx context.Context, below, delimiter, after string, limit int) (entries []File, more bool, err error) {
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
func (b *bucket) listPage(ctx context.Context, below, delimiter, after, token string, size int32) (entries []File, next string, _ error) {
	var start string
	if after > below && token == "" {
		start = b.prefix + after + " " // given an existing key, rclone would skip all older files
	}
	page, err := b.do(ctx, (*s3.Client).ListObjectsV2, &s3.ListObjectsV2Input{
		Bucket:            &b.name,
		Prefix:            new(b.prefix + below),
		StartAfter:        optional(start),
		ContinuationToken: optional(token),
		Delimiter:         optional(delimiter),
		MaxKeys:           optional(size),
		EncodingType:      types.EncodingTypeUrl,
	})
	if err != nil {
		return nil, "", err
	}
	for _, p := range page.CommonPrefixes {
		page.Contents = append(page.Contents, types.Object{Key: p.Prefix})
	}
	for _, o := range page.Contents {
		rest, ok := strings.CutPrefix(decodeKey(o.Key, page.EncodingType), b.prefix+below)
		if ok && (rest != "" || !strings.HasSuffix(below, "/")) { // not the placeholder of the folder itself
			entries = append(entries, File{below + rest, aws.ToInt64(o.Size), strings.Trim(aws.ToString(o.ETag), `"`)})
		}
	}
	if aws.ToBool(page.IsTruncated) {
		if next = aws.ToString(page.NextContinuationToken); next == "" {
			return nil, "", errors.New("the server's listing is incomplete, but has no continuation token")
		}
	}
	return entries, next, nil
}

// decodeKey returns a key from a listing. Not all servers encode keys when asked to.
func decodeKey(key *string, encoding types.EncodingType) string {
	if decoded, err := url.QueryUnescape(aws.ToString(key)); err == nil && encoding == types.EncodingTypeUrl {
		return decoded
	}
	return aws.ToString(key)
}

// explainRefusal returns err, the result of a request for the named file. But if that request was refused, and a
// listing shows that the file doesn't exist, it returns fs.ErrNotExist. Some servers, such as older versions of Ceph,
// respond with 403 for a missing key. If listing is refused too, nothing is known about the file, and the refusal stands.
func (b *bucket) explainRefusal(ctx context.Context, name string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	switch files, _, listErr := b.listPrefix(ctx, name, "/", "", 0); {
	case errors.Is(listErr, ErrUnavailable):
		return listErr
	case listErr == nil && !slices.ContainsFunc(files, func(f File) bool { return f.Name == name }):
		return fs.ErrNotExist
	}
	return cause(ctx, err)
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
