package s3test

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// object is an object or a part of an upload. It never changes.
type object struct {
	data     []byte
	etag     string // with quotation marks
	modified time.Time
}

type upload struct {
	key       string
	initiated time.Time
	parts     map[int]*object
}

// handle executes a request that has been authenticated.
func (f *Fake) handle(w http.ResponseWriter, r *http.Request) {
	body, failure := readBody(r)
	var result any = failure
	if failure == nil {
		f.locked(func() { result = f.execute(r, body) })
	}
	writeResult(w, r, result)
}

// stored is the result of a PUT: the ETag of the object or part.
type stored string

func writeResult(w http.ResponseWriter, r *http.Request, result any) {
	switch result := result.(type) {
	case nil:
		w.WriteHeader(http.StatusNoContent)
	case *failure:
		result.refuse(w, r)
	case stored:
		w.Header().Set("ETag", string(result))
	case *object:
		w.Header().Set("ETag", result.etag)
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeContent(w, r, "", result.modified, bytes.NewReader(result.data))
	default:
		writeXML(w, http.StatusOK, result)
	}
}

// readBody reads the body of a request and verifies its checksums.
func readBody(r *http.Request) (*object, *failure) {
	data := make([]byte, max(r.ContentLength, 0))
	if _, err := io.ReadFull(r.Body, data); err != nil || r.ContentLength < 0 {
		return nil, fail(http.StatusBadRequest, "IncompleteBody")
	}
	sum := md5.Sum(data)
	if want := r.Header.Get("Content-Md5"); want != "" && want != base64.StdEncoding.EncodeToString(sum[:]) {
		return nil, fail(http.StatusBadRequest, "BadDigest")
	}
	if want := r.Header.Get(hashHeader); want != "UNSIGNED-PAYLOAD" && want != hash(data) {
		return nil, fail(http.StatusBadRequest, "XAmzContentSHA256Mismatch")
	}
	return &object{data, fmt.Sprintf(`"%x"`, sum), time.Now()}, nil
}

// execute returns the result of a request, for writeResult. The caller holds f.mu.
func (f *Fake) execute(r *http.Request, body *object) any {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	if strings.HasPrefix(r.Host, Bucket+".") {
		bucket, key = Bucket, strings.TrimPrefix(r.URL.Path, "/")
	}
	query := r.URL.Query()
	switch {
	case bucket != Bucket:
		return fail(http.StatusNotFound, "NoSuchBucket")
	case len(key) > 1024:
		return fail(http.StatusBadRequest, "KeyTooLongError")
	case key == "" && r.Method == http.MethodGet && query.Has("uploads"):
		return f.listUploads(query)
	case key == "" && r.Method == http.MethodGet && query.Get("list-type") == "2":
		return f.listObjects(query)
	case key == "":
	case query.Has("uploadId"):
		return f.continueUpload(r.Method, key, query, body)
	case r.Method == http.MethodPost && query.Has("uploads"):
		f.lastID++
		id := fmt.Sprintf("%08d", f.lastID)
		f.uploads[id] = &upload{key, time.Now().Add(f.settings.ClockSkew), map[int]*object{}}
		return struct {
			XMLName xml.Name `xml:"InitiateMultipartUploadResult"`
			ID      string   `xml:"UploadId"`
		}{ID: id}
	case r.Method == http.MethodPut:
		f.objects[key] = body
		return stored(body.etag)
	case r.Method == http.MethodDelete:
		delete(f.objects, key)
		return nil
	case r.Method == http.MethodGet:
		return f.getObject(key, r.Header.Get("Range"))
	}
	return fail(http.StatusNotImplemented, "NotImplemented")
}

func (f *Fake) getObject(key, byteRange string) any {
	o := f.objects[key]
	if o == nil {
		return fail(http.StatusNotFound, "NoSuchKey")
	}
	var start int
	if _, err := fmt.Sscanf(byteRange, "bytes=%d-", &start); err == nil && start >= len(o.data) {
		return fail(http.StatusRequestedRangeNotSatisfiable, "InvalidRange")
	}
	return o
}

// continueUpload adds a part to a multipart upload, or completes or aborts it.
func (f *Fake) continueUpload(method, key string, query url.Values, body *object) any {
	id := query.Get("uploadId")
	u := f.uploads[id]
	if u == nil || u.key != key {
		return fail(http.StatusNotFound, "NoSuchUpload")
	}
	switch method {
	case http.MethodPut:
		number, _ := strconv.Atoi(query.Get("partNumber"))
		if number < 1 || number > 10000 {
			return fail(http.StatusBadRequest, "InvalidArgument")
		}
		u.parts[number] = body
		return stored(body.etag)
	case http.MethodDelete:
		delete(f.uploads, id)
		return nil
	case http.MethodPost:
		o, failure := u.join(body.data)
		if failure != nil {
			return failure
		}
		f.objects[key] = o
		delete(f.uploads, id)
		return struct {
			XMLName           xml.Name `xml:"CompleteMultipartUploadResult"`
			Bucket, Key, ETag string
		}{Bucket: Bucket, Key: key, ETag: o.etag}
	}
	return fail(http.StatusNotImplemented, "NotImplemented")
}

// join completes a multipart upload by concatenating the parts listed in the request.
func (u *upload) join(request []byte) (*object, *failure) {
	var list struct {
		Part []struct {
			PartNumber int
			ETag       string
		}
	}
	if xml.Unmarshal(request, &list) != nil || len(list.Part) == 0 {
		return nil, fail(http.StatusBadRequest, "MalformedXML")
	}
	var data [][]byte
	for i, p := range list.Part {
		switch part := u.parts[p.PartNumber]; {
		case part == nil || strings.Trim(part.etag, `"`) != strings.Trim(p.ETag, `"`):
			return nil, fail(http.StatusBadRequest, "InvalidPart")
		case i > 0 && p.PartNumber <= list.Part[i-1].PartNumber:
			return nil, fail(http.StatusBadRequest, "InvalidPartOrder")
		case i < len(list.Part)-1 && len(part.data) < 5<<20:
			return nil, fail(http.StatusBadRequest, "EntityTooSmall")
		default:
			data = append(data, part.data)
		}
	}
	return &object{slices.Concat(data...), fmt.Sprintf(`"%.32s-%d"`, hash(request), len(data)), time.Now()}, nil
}

type objectPage struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	EncodingType          string   `xml:",omitempty"`
	IsTruncated           bool
	NextContinuationToken string `xml:",omitempty"`
	Contents              []objectEntry
	CommonPrefixes        []struct{ Prefix string }
}

type objectEntry struct {
	Key, ETag    string
	Size         int
	LastModified time.Time
}

// listObjects returns a page of objects. A continuation token is a letter followed by the last key
// listed so far. The letter is "e" after an empty page (see Settings.EmptyPages), and otherwise "k".
func (f *Fake) listObjects(query url.Values) objectPage {
	token := cmp.Or(query.Get("continuation-token"), "k"+query.Get("start-after"))
	after := token[1:]
	page := objectPage{EncodingType: query.Get("encoding-type")}
	if f.settings.EmptyPages && token[0] != 'e' {
		page.IsTruncated, page.NextContinuationToken = true, "e"+after
		return page
	}
	for _, key := range slices.Sorted(maps.Keys(f.objects)) {
		rest, ok := strings.CutPrefix(key, query.Get("prefix"))
		child, _, folder := strings.Cut(rest, "/")
		if folder = folder && query.Get("delimiter") == "/"; folder {
			key = query.Get("prefix") + child + "/"
		}
		if key <= after || !ok {
			continue
		}
		if len(page.Contents)+len(page.CommonPrefixes) == cmp.Or(f.settings.PageSize, 1000) {
			page.IsTruncated, page.NextContinuationToken = true, "k"+after
			break
		}
		if after = key; folder {
			page.CommonPrefixes = append(page.CommonPrefixes, struct{ Prefix string }{encodeKey(key, query)})
			continue
		}
		o := f.objects[key]
		page.Contents = append(page.Contents, objectEntry{encodeKey(key, query), o.etag, len(o.data), o.modified.UTC()})
	}
	return page
}

type uploadPage struct {
	XMLName            xml.Name `xml:"ListMultipartUploadsResult"`
	EncodingType       string   `xml:",omitempty"`
	IsTruncated        bool
	NextKeyMarker      string
	NextUploadIDMarker string `xml:"NextUploadIdMarker"`
	Upload             []uploadEntry
}

type uploadEntry struct {
	Key       string
	ID        string `xml:"UploadId"`
	Initiated time.Time
}

// listUploads returns a page of incomplete uploads, in the order of their IDs.
func (f *Fake) listUploads(query url.Values) uploadPage {
	page := uploadPage{EncodingType: query.Get("encoding-type")}
	for _, id := range slices.Sorted(maps.Keys(f.uploads)) {
		u := f.uploads[id]
		if id <= query.Get("upload-id-marker") || !strings.HasPrefix(u.key, query.Get("prefix")) {
			continue
		}
		if page.IsTruncated = len(page.Upload) == cmp.Or(f.settings.PageSize, 1000); page.IsTruncated {
			break
		}
		page.NextKeyMarker, page.NextUploadIDMarker = encodeKey(u.key, query), id
		page.Upload = append(page.Upload, uploadEntry{page.NextKeyMarker, id, u.initiated.UTC()})
	}
	return page
}

func encodeKey(key string, query url.Values) string {
	if query.Get("encoding-type") == "url" {
		return url.QueryEscape(key)
	}
	return key
}
