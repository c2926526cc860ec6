package cli

import (
	"cmp"
	"context"
	"io"
	"regexp"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// A release sets the commit and its date with the linker flag -X.
var buildCommit, buildDate string

// build describes how this program was built. Unknown fields are empty.
type build struct {
	Module   string `json:"module,omitempty"` // the version of the Go module
	Commit   string `json:"commit,omitempty"` // ends in -dirty if there were uncommitted changes
	Date     string `json:"date,omitempty"`   // of the commit, in RFC 3339 format
	Go       string `json:"go,omitempty"`
	Platform string `json:"platform,omitempty"`
}

func currentBuild() build {
	var b build
	if info, ok := debug.ReadBuildInfo(); ok {
		b = parseBuildInfo(info)
	}
	b.Commit, b.Date = cmp.Or(buildCommit, b.Commit), cmp.Or(buildDate, b.Date)
	b.Go, b.Platform = runtime.Version(), runtime.GOOS+"/"+runtime.GOARCH
	return b
}

// parseBuildInfo returns what the go command has recorded about the source. After `go
// install`, that is only the module's version: a tag, or a pseudo-version that contains
// the date and the commit.
func parseBuildInfo(info *debug.BuildInfo) build {
	var b build
	if info.Main.Version != "(devel)" {
		b.Module = info.Main.Version
	}
	if m := regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`).FindStringSubmatch(b.Module); m != nil {
		if date, err := time.Parse("20060102150405", m[1]); err == nil {
			b.Commit, b.Date = m[2], date.Format(time.RFC3339)
		}
	}
	var suffix string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			b.Commit = s.Value
		case s.Key == "vcs.time":
			b.Date = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			suffix = "-dirty"
		}
	}
	b.Commit += suffix
	return b
}

func versionCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Show the version of this program, or with --endpoint the version of a member",
	}
	cmd.PreRun = func(*cobra.Command, []string) {
		if !cmd.Flags().Changed("endpoint") {
			p.Env = nil // a variable may name a file that this user can't read, or ask for a password
		}
	}
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		var v struct {
			etcdapi.Versions
			build
		}
		v.Muster, v.Server = muster.Version, server.EtcdVersion
		var err error
		if !cmd.Flags().Changed("endpoint") {
			v.build = currentBuild()
		} else if v.Versions, err = admin.Get[etcdapi.Versions](ctx, &s.Client.Client, "/version"); err != nil {
			return s.ExplainLibrary(ctx, err)
		}
		return s.Print(v, func(w io.Writer) {
			for _, line := range [][2]string{
				{"muster", v.Muster}, {"etcd API", v.Server}, {v.Go, v.Platform},
				{"commit", v.Commit}, {"date", v.Date}, {"module", v.Module},
			} {
				if line[1] != "" {
					cmdline.Printf(w, "%s %s\n", line[0], line[1])
				}
			}
		})
	})
}
