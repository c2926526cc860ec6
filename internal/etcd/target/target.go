// Package target stores the files of backups in a directory or in an S3 bucket. It knows nothing of
// their content.
package target

import (
	"context"
	"errors"
	"io"
	"time"
)

// Target is a place that holds files. Names are relative and have slashes. Its methods are safe for
// concurrent use. They return soon after ctx has ended, even if the disk or the server hangs, and fail
// by themselves if they make no progress for a while. Errors name the target and the likely cause.
type Target interface {
	// Put stores the content of r. The file appears only when it is whole and durable, and not at all
	// if r returns an error other than io.EOF. sizeHint is an estimate of the size, or 0 for a small file.
	Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error
	// Open reads a file from an offset on. If the file is missing, the error wraps fs.ErrNotExist.
	Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error)
	// List returns the whole files at any depth below a folder, sorted by name. "" is the target itself.
	// A missing folder is empty. A missing target is an error that does not wrap fs.ErrNotExist.
	List(ctx context.Context, folder string) ([]File, error)
	// Delete removes a file. A missing file is no error.
	Delete(ctx context.Context, name string) error
	// Clean removes what interrupted calls of Put have left below a folder, if it is older than age.
	Clean(ctx context.Context, folder string, age time.Duration) error
	// Close releases idle connections.
	Close()
	// String returns the location.
	String() string
}

// File describes a file on a target.
type File struct {
	Name string `json:"name"` // relative to the target
	Size int64  `json:"size"`
	Tag  string `json:"tag"` // changes when the file is rewritten: its ETag or its time of modification
}

// Config says where a target is. It holds no secrets, because it is replicated in the Raft log.
type Config struct {
	Location  string `json:"to"`                      // a directory, or s3://bucket/prefix
	Endpoint  string `json:"s3_endpoint,omitempty"`   // URL of the server; default: the environment, or AWS
	Region    string `json:"s3_region,omitempty"`     // default: the environment, or what the server says
	PathStyle bool   `json:"s3_path_style,omitempty"` // the bucket is in the path, not in the host name
	CAFile    string `json:"s3_ca_file,omitempty"`    // certificates of a private authority, in PEM
}

// IsDirectory reports whether the target is a directory.
func (c Config) IsDirectory() bool { return false }

// Check returns an error if c is invalid. It does no I/O.
func (c Config) Check() error { return errors.ErrUnsupported }

// Options configures [Open]. The zero value is valid.
type Options struct {
	// Create creates a missing directory. Without it no method does, so that backups don't end up on the
	// disk below a mount point. Buckets are never created.
	Create bool
	// DataDir is the data directory of the member that writes. A target inside of it is refused. On its
	// file system, Put fails before it uses the last free space.
	DataDir string
}

// Open returns the target that c describes. It reads credentials from the environment and from files.
func Open(ctx context.Context, c Config, opt Options) (Target, error) {
	return nil, errors.ErrUnsupported
}
