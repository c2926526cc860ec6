package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// emulateARM makes m run the program for 32-bit ARM that `make arm-test` has built, on an ARMv5 processor.
func emulateARM(t *testing.T, m *member) {
	if m.Program = os.Getenv("MUSTER_TEST_ARM"); m.Program == "" {
		t.Skip("`make arm-test` runs it")
	}
	m.Prefix = []string{"qemu-arm", "-cpu", "arm926"}
}

func TestWitnessOn32BitARM(t *testing.T) {
	ms := founders(t, 3)
	data, witness := ms[:2], ms[2]
	emulateARM(t, witness)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte(runProgram(t, data[0].Program, "token", "new")), 0o600); err != nil {
		t.Fatal(err)
	}
	witness.Flags = append(witness.Flags, "--witness")
	for _, m := range ms {
		m.Flags = append(m.Flags, "--token-file", token, "--listen", "http://"+m.Client)
		m.start()
	}
	ready(t, ms...)
	trio{members: ms}.awaitHealthy(t)
	writer := newLightLoad(t, 2, data[0])
	writer.add(data[1])

	crash := func(m *member) {
		m.Kill()
		writer.resumes(time.Now())
		m.start()
		trio{members: ms}.awaitHealthy(t)
	}
	crash(leader(t, data))
	crash(witness)
	crash(leader(t, data)) // the witness now votes with the log that it has read from its disk
	writer.end()
	same(t, data[0], data[1])
	writer.check(dial(t, data...))
}

func TestDataIsRefusedOn32BitARM(t *testing.T) {
	m := newMember(t, "n1", "--single")
	emulateARM(t, m)
	m.start()
	if code := m.exit(); code != 2 || !strings.Contains(m.Output(), "runs only a witness") {
		t.Errorf("exit code %d", code)
	}
}
