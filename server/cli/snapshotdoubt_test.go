package cli

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// withThree calls test with a cluster of the members a, b and c that has one key. dir ends with a separator, and holds
// their data directories.
func withThree(t *testing.T, test func(t testing.TB, dir string, members []*server.Server)) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir, peers := t.TempDir()+string(filepath.Separator), []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}
		var members []*server.Server
		for i, name := range []string{"a", "b", "c"} {
			cfg := server.Config{Listen: "127.0.0.1:0", Node: muster.Config{
				Name: name, DataDir: dir + name, PeerListen: peers[i], Seeds: peers, Network: bubble.Network(t),
			}}
			private.Options(&cfg.Node).ClientNetwork = bubble.Network(t)
			s, err := server.Start(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { s.Close() })
			members = append(members, s)
		}
		expectOutput(t, cmdline.ExitOK, "", "put a 1 --timeout 1m --endpoint "+members[0].ClientAddr())
		time.Sleep(5 * time.Second)
		test(t, dir, members)
	})
}

func TestEveryReaderOfASnapshotRepeatsItsDoubt(t *testing.T) {
	withThree(t, func(t testing.TB, dir string, members []*server.Server) {
		members[1].Close()
		members[2].Close()
		const doubt = "no quorum confirmed"
		for _, format := range []string{"etcd", "native"} {
			file := dir + format
			save := "snapshot save " + file + " --format " + format + " --endpoint " + members[0].ClientAddr()
			expectOutput(t, cmdline.ExitFailed, doubt, save)
			if left, _ := filepath.Glob(file + "*"); len(left) > 0 {
				t.Errorf("a refused save has left %v", left)
			}
			expectOutput(t, cmdline.ExitIncomplete, doubt, save+" --allow-doubtful")
			for _, to := range []string{"etcd", "native"} {
				converted := file + "-to-" + to
				expectOutput(t, cmdline.ExitIncomplete, doubt, "snapshot convert --format "+to+" "+file+" "+converted)
				expectOutput(t, cmdline.ExitIncomplete, doubt, "snapshot status "+converted)
				expectOutput(t, cmdline.ExitIncomplete, doubt, "restore "+converted+" --data-dir "+converted+".muster")
			}
		}
	})
}

func TestEtcdsSnapshotCallNeedsNoQuorumAndRecordsTheDoubt(t *testing.T) {
	withThree(t, func(t testing.TB, _ string, members []*server.Server) {
		members[1].Close()
		members[2].Close()
		conn, err := grpc.NewClient("passthrough:///"+members[0].ClientAddr(),
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
				return address.Dialer(bubble.Network(t))(ctx, "tcp", addr)
			}))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		began := time.Now()
		var file bytes.Buffer
		stream, err := pb.NewMaintenanceClient(conn).Snapshot(t.Context(), &pb.SnapshotRequest{})
		for err == nil {
			var m *pb.SnapshotResponse
			m, err = stream.Recv()
			file.Write(m.GetBlob())
		}
		if took := time.Since(began); err != io.EOF || took > 3*time.Second {
			t.Fatalf("%v after %v", err, took)
		}
		info, err := snapshot.Describe(t.Context(), &file, snapshot.Options{})
		if err != nil || !strings.Contains(strings.Join(info.Doubt, ""), "no quorum confirmed") {
			t.Errorf("the file has the doubt %q: %v", info.Doubt, err)
		}
	})
}

// Restored nodes found a cluster together only if their files are equal.
func TestMembersWithTheSameStateSaveTheSameFile(t *testing.T) {
	withThree(t, func(t testing.TB, dir string, members []*server.Server) {
		var files [2][]byte
		for i := range files {
			expectOutput(t, cmdline.ExitOK, `"missing": []`, "snapshot save -o json --overwrite "+dir+"file --endpoint "+members[i].ClientAddr())
			files[i], _ = os.ReadFile(dir + "file")
		}
		if !bytes.Equal(files[0], files[1]) {
			t.Error("the files differ")
		}
		f, err := snapshot.Open(t.Context(), bytes.NewReader(files[0]), snapshot.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if f.Safeguards == nil || f.Safeguards.Voters != 3 || f.HadBackups || len(f.Doubt) > 0 {
			t.Errorf("the note is %+v, with the safeguards %+v", f.Note, f.Safeguards)
		}
	})
}

func TestSnapshotOfOneStoppedMemberIsDoubtful(t *testing.T) {
	withThree(t, func(t testing.TB, dir string, members []*server.Server) {
		members[2].Close()
		expectOutput(t, cmdline.ExitOK, "", "put a 2 --endpoint "+members[0].ClientAddr())
		const doubt = "only other members have"
		expectOutput(t, cmdline.ExitIncomplete, doubt, "snapshot save "+dir+"file --data-dir "+dir+"c")
		expectOutput(t, cmdline.ExitIncomplete, doubt, "restore "+dir+"file --data-dir "+dir+"r1")
		expectOutput(t, cmdline.ExitIncomplete, doubt, "restore "+dir+"c --data-dir "+dir+"r2")
	})
}
