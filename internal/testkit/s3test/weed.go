package s3test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const weedIdentities = `{"identities": [{
	"name": "test",
	"credentials": [{"accessKey": %q, "secretKey": %q}],
	"actions": ["Admin", "Read", "Write", "List"]
}]}`

// StartWeed starts SeaweedFS, which takes about 20 seconds, mostly idle. It skips the test if [WeedVariable] is not
// set. Stop kills the process.
func StartWeed(t testing.TB) *Server {
	t.Helper()
	program := os.Getenv(WeedVariable)
	if program == "" {
		t.Skipf("%s does not name SeaweedFS's program", WeedVariable)
	}
	dir, addrs := t.TempDir(), loopback.Addrs(t, 8)
	identities := filepath.Join(dir, "identities.json")
	args := []string{
		"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
		"-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-master.electionTimeout=300ms",
		"-master.heartbeatInterval=100ms", "-volume.max=200", "-volume.minFreeSpace=0",
		"-filer", "-filer.localSocket=" + filepath.Join(dir, "filer.sock"),
		"-s3", "-s3.localSocket=" + filepath.Join(dir, "s3.sock"), "-s3.ip.bind=127.0.0.1",
		"-s3.config=" + identities, "-s3.iam=false", "-s3.port.iceberg=0",
	}
	for i, name := range []string{"s3", "master", "volume", "filer"} {
		_, httpPort, _ := net.SplitHostPort(addrs[2*i])
		_, grpcPort, _ := net.SplitHostPort(addrs[2*i+1])
		args = append(args, "-"+name+".port="+httpPort, "-"+name+".port.grpc="+grpcPort)
		// Remove the sockets that SeaweedFS leaves in /tmp. It has no flag to put them elsewhere.
		t.Cleanup(func() { _ = os.Remove("/tmp/seaweedfs-" + name + "-grpc-" + grpcPort + ".sock") })
	}
	if err := os.WriteFile(identities, fmt.Appendf(nil, weedIdentities, AccessKey, SecretKey), 0o600); err != nil {
		t.Fatal(err)
	}
	return startProgram(t, addrs[0], program, args...)
}

// startProgram starts a program that serves S3 at addr, and creates the bucket.
func startProgram(t testing.TB, addr, program string, args ...string) *Server {
	t.Helper()
	process := &testproc.Process{
		Log: filepath.Join(t.TempDir(), "s3.log"),
		Env: []string{"AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY="},
	}
	s := &Server{
		Endpoint: "http://" + addr,
		t:        t,
		client:   &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
		stop:     process.Kill,
	}
	s.start = func() {
		if process.Running() {
			return
		}
		s.check(process.Start(program, args...))
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err := testproc.Await(ctx, s.probe, process); err != nil {
			t.Fatalf("%s did not start: %v\n%s", program, err, process.LastLines(20))
		}
	}
	t.Cleanup(s.Stop)
	s.Start()
	return s
}

// probe creates the bucket, and returns nil if objects can be stored in it. It writes twice, because
// SeaweedFS holds up writes for 15 seconds after it has created its first volume.
func (s *Server) probe() error {
	_, _ = s.send(http.MethodPut, "", nil, nil) // fails if the bucket exists
	for range 2 {
		if _, err := s.send(http.MethodPut, "probe", nil, []byte("probe")); err != nil {
			return err
		}
	}
	_, err := s.send(http.MethodDelete, "probe", nil, nil)
	return err
}
