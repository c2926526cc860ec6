package migration

import (
	"context"
	"errors"
	"fmt"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// keepsChecks is the first release of etcd that checks permissions while an alarm is raised. In earlier releases,
// including all of 3.4, the alarm removes the checks of all requests that go through the log. Anybody can then change
// users and roles, or disable authentication, and so read all keys. See https://github.com/etcd-io/etcd/pull/22386.
var keepsChecks = semver.Version{Major: 3, Minor: 5, Patch: 36}

// isAtLeast reports whether version is valid, and is first or a later one.
func isAtLeast(version string, first semver.Version) bool {
	v, err := semver.NewVersion(version)
	return err == nil && !v.LessThan(first)
}

// checkAlarmIsSafe returns a refusal unless the source is known to keep its checks of permissions under the alarm
// that stops its writes, or has authentication disabled.
func checkAlarmIsSafe(ctx context.Context, source migrationstate.Cluster) error {
	risk, err := alarmRisk(ctx, source)
	if err != nil {
		risk = fmt.Sprintf("can't tell whether etcd would check permissions: %v", err)
	} else if risk == "" {
		return nil
	}
	return refusedf("%s. Before %s, etcd lets anybody change its users, and so read all keys, while the alarm that "+
		"stops its writes is raised. Choose how to finish:\n"+
		"  --stop-writes        raise the alarm; stop etcd right after the switch, or keep strangers from its port\n"+
		"  --stop-writes=false  leave etcd writable; stop the clients first, because later writes to etcd are lost",
		risk, keepsChecks)
}

// alarmRisk returns why an alarm may disable the source's checks of permissions, or "" if it won't.
func alarmRisk(ctx context.Context, source migrationstate.Cluster) (string, error) {
	etcd, err := connect(ctx, source, 0)
	if err != nil {
		return "", err
	}
	defer etcd.close()
	// etcd has a storage version once all its members run 3.6 or later.
	st, err := etcd.status(ctx)
	if err != nil || isAtLeast(st.StorageVersion, keepsChecks) {
		return "", err
	}
	// etcd 3.4 has no AuthStatus, but all releases refuse a login with this error.
	_, err = pb.NewAuthClient(etcd.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: source.User, Password: source.Password})
	if errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		return "", nil
	}
	if !isAtLeast(st.Version, keepsChecks) {
		return "etcd has authentication enabled, and runs " + st.Version, nil
	}

	// Each member checks permissions by itself, so one old member is enough.
	members, err := pb.NewClusterClient(etcd.conn).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		return "", err
	}
	versions := map[uint64]string{}
	for _, endpoint := range source.Endpoints {
		if member, err := connectTo(ctx, source, endpoint); err == nil { // a failure leaves the version unknown
			if st, err := member.status(ctx); err == nil {
				versions[st.GetHeader().GetMemberId()] = st.Version
			}
			member.close()
		}
	}
	for _, m := range members.Members {
		if version, known := versions[m.ID]; !known {
			return fmt.Sprintf("etcd has authentication enabled, and its member %s doesn't respond at an endpoint of --from", m.Name), nil
		} else if !isAtLeast(version, keepsChecks) {
			return fmt.Sprintf("etcd has authentication enabled, and its member %s runs %s", m.Name, version), nil
		}
	}
	return "", nil
}
