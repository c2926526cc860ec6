package process

import "testing"

// serveAsRoot runs the member as root until it serves, and stops it.
const serveAsRoot = "muster serve --config /etc/muster/muster.yaml 2>/dev/null & until muster healthcheck; do sleep 0.1; done; kill $!; wait $!"

// followRefusal starts the member, runs the command that it prints for root, and starts it again.
func (m *machine) followRefusal(command string) {
	m.t.Helper()
	m.run("systemctl start muster")
	m.await("systemctl is-active muster", "inactive")
	m.run(m.expect("cat /var/log/journal", `run as root: (`+command+`)\n`))
	m.run("systemctl start muster")
	serving(0, m)
	m.run("systemctl stop muster")
}

// A member also needs its files outside of the data directory, but must get no other file.
func TestOwnerOfFilesOutsideTheDataDirectory(t *testing.T) {
	_, ms := newSite(t, 1)
	m := ms[0]
	m.run("install -d -o muster -g muster /var/lib/muster")
	m.configure("single: true\npin-file: /var/lib/muster/pin")
	m.run(serveAsRoot)
	m.checkOwner()
	m.run("chown root:root /var/lib/muster/pin")
	m.followRefusal(`chown \d+ /var/lib/muster/pin`)

	m.run("mv " + dataDir + "/log /var/lib/muster; ln -s /var/lib/muster/log " + dataDir + "\n" + serveAsRoot)
	m.followRefusal("chown -R muster:muster /var/lib/muster/log")

	m.run("touch /var/lib/private; ln /var/lib/private " + dataDir + "/damaged; muster recover inspect --data-dir " + dataDir)
	m.expect("stat -c %U /var/lib/private", "^root\n$")

	m.expect("setpriv --reuid muster --regid muster --init-groups muster serve --single --data-dir /var/lib",
		"run as root: install .* /var/lib/muster #")
}
