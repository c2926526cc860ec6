package s3test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// RcloneVariable is the environment variable that names the program rclone.
const RcloneVariable = "MUSTER_TEST_RCLONE"

// StartRclone starts `rclone serve s3`. It skips the test if [RcloneVariable] is not set. Stop kills the process.
func StartRclone(t testing.TB) *Server {
	t.Helper()
	program := os.Getenv(RcloneVariable)
	if program == "" {
		t.Skipf("%s does not name the program rclone", RcloneVariable)
	}
	dir, addr := t.TempDir(), loopback.Addrs(t, 1)[0]
	return startProgram(t, addr, program, "serve", "s3", t.TempDir(), "--addr", addr, "--auth-key", AccessKey+","+SecretKey,
		"--config", filepath.Join(dir, "rclone.conf"), "--cache-dir", dir)
}
