package migration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// Every leader needs the credentials for etcd, but whatever is in the Raft log also reaches
// snapshots and backups, and can't be deleted. So the log holds the credentials only in encrypted
// form. The key travels outside the log, and each member keeps it in a file for as long as the
// record refers to it. Deleting the key makes all copies of the credentials useless.

// keyInterval is how often a member checks its keys for decrypting the etcd credentials.
const keyInterval = 500 * time.Millisecond

var errKeyMissing = errors.New("no member that responds has the key that decrypts the credentials for etcd; " +
	"start the members that are down, or repeat `muster migrate --from ENDPOINTS` with the credentials")

// keyRequest is the body of a [service.MigrationKeyRequest]. One field is set.
type keyRequest struct {
	Store *secretKey `json:"store,omitempty"` // the response is empty, and means that the key is durable
	Fetch string     `json:"fetch,omitempty"` // the ID of a key; the response is the key
}

// respondKey handles another member's request to store or to return a key that encrypts the credentials for etcd.
func (m *Migrator) respondKey(_ context.Context, from cluster.NodeID, body []byte) ([]byte, error) {
	if _, ok := m.Node.Status().Member(from); !ok {
		return nil, refusedf("%s is not known as a member", from)
	}
	var req keyRequest
	if json.Unmarshal(body, &req) != nil {
		return nil, refusedf("invalid request for a key")
	}
	if req.Store != nil {
		return nil, m.keys.add(*req.Store)
	}
	k, ok := m.keys.find(req.Fetch)
	if !ok {
		return nil, refusedf("this member does not have the key")
	}
	return json.Marshal(k)
}

// askUntil sends req to the members concurrently, and returns nil once the callback returns true for a response. If it
// never does, the error lists the members' failures.
func (m *Migrator) askUntil(ctx context.Context, members []cluster.MemberStatus, req keyRequest, enough func([]byte) bool) error {
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	names := map[cluster.NodeID]string{}
	for _, to := range members {
		names[to.ID] = to.Name
	}
	var failures []string
	request := append([]byte{service.MigrationKeyRequest}, body...)
	for r := range m.AskEachWithin(ctx, connectTimeout, slices.Sorted(maps.Keys(names)), request) {
		if r.Err != nil {
			failures = append(failures, names[r.From]+": "+r.Err.Error())
		} else if enough(r.Body) {
			return nil
		}
	}
	slices.Sort(failures)
	return errors.New(strings.Join(failures, "; "))
}

// protect encrypts any secrets in source, the etcd connection settings, so that the result can be stored in the next
// update of the replicated record r. It uses a new key, and waits until a quorum has stored that key. The remaining
// members fetch the key after applying the update.
func (m *Migrator) protect(ctx context.Context, r *migrationstate.Record, source migrationstate.Cluster) (migrationstate.Cluster, error) {
	if !source.HasSecrets() {
		return source, nil
	}
	k := newSecretKey(m.Node.Status().ClusterID, r.Seq+1)
	voters := slices.DeleteFunc(slices.Clone(m.Node.Status().Members), func(s cluster.MemberStatus) bool { return s.Role != cluster.Voter })
	stored := 0
	err := m.askUntil(ctx, voters, keyRequest{Store: &k}, func([]byte) bool {
		stored++
		return stored > len(voters)/2
	})
	if err != nil {
		return migrationstate.Cluster{}, refusedf("only %d of %d voters have stored the key for etcd's credentials: %v",
			stored, len(voters), err)
	}
	source.Credentials, err = k.encrypt(source.Credentials)
	return source, err
}

// encryptStored encrypts the credentials in r, which an earlier release has stored as plain text.
func (m *Migrator) encryptStored(ctx context.Context, r *migrationstate.Record) (err error) {
	next := r.Control
	if next.Source, err = m.protect(ctx, r, r.Source); err != nil {
		return err
	}
	if err := m.propose(ctx, r, migrationstate.Step{Control: &next}); err != nil {
		return err
	}
	m.Log.Warn("the credentials for etcd are now encrypted, but older files and backups have them as plain text; " +
		"revoke them after the migration")
	return nil
}

// decryptSource returns r.Source with its credentials decrypted.
func (m *Migrator) decryptSource(ctx context.Context, r *migrationstate.Record) (migrationstate.Cluster, error) {
	source := r.Source
	if source.KeyID == "" {
		return source, nil
	}
	k, ok := m.keys.find(source.KeyID)
	var err error
	if !ok {
		if k, err = m.fetchKey(ctx, source.KeyID); err != nil {
			return source, err
		}
	}
	if source.Credentials, err = k.decrypt(source.Credentials); err != nil {
		return source, fmt.Errorf("decrypt the credentials for etcd: %w", err)
	}
	return source, nil
}

// connectSource connects to the etcd of the migration r; see [connect].
func (m *Migrator) connectSource(ctx context.Context, r *migrationstate.Record, first int) (*remote, error) {
	source, err := m.decryptSource(ctx, r)
	if err != nil {
		return nil, err
	}
	return connect(ctx, source, first)
}

// fetchKey asks the members for the key used to encrypt the etcd credentials. It returns errKeyMissing if none of them
// supplies it.
func (m *Migrator) fetchKey(ctx context.Context, id string) (k secretKey, err error) {
	found := func(response []byte) bool { return json.Unmarshal(response, &k) == nil && k.id() == id }
	if m.askUntil(ctx, m.Node.Status().Members, keyRequest{Fetch: id}, found) != nil {
		return secretKey{}, errKeyMissing
	}
	return k, nil
}

// keepKey keeps this member supplied with the key that encrypts the migration's etcd credentials, and deletes obsolete
// keys. It runs until ctx ends.
func (m *Migrator) keepKey(ctx context.Context) {
	for logged := ""; wait.Tick(ctx, keyInterval) == nil; {
		id, r := m.Node.Glance().ClusterID, m.Store.Migration()
		if id.IsZero() {
			continue
		}
		if err := errors.Join(m.keys.prune(id, r), m.obtainKey(ctx, r.Source.KeyID)); err == nil {
			logged = ""
		} else if err.Error() != logged && ctx.Err() == nil {
			logged = err.Error()
			m.Log.Warn("can't keep the key for etcd's credentials", "err", err)
		}
	}
	if m.Node.Status().Stage == "removed" {
		if err := m.keys.clear(); err != nil {
			m.Log.Warn("can't delete the key for etcd's credentials", "err", err)
		}
	}
}

// obtainKey fetches and stores an encryption key, unless id is empty or this member has the key. It sets m.missingKey.
func (m *Migrator) obtainKey(ctx context.Context, id string) error {
	var missing string
	defer func() { m.missingKey.Store(missing) }()
	if id == "" {
		return nil
	}
	if _, ok := m.keys.find(id); ok {
		return nil
	}
	k, err := m.fetchKey(ctx, id)
	if err == nil {
		return m.keys.add(k)
	}
	// Report the key as missing only if the cluster's newest record still refers to it. This member may lag
	// or be cut off, and the others may have deleted the key because it is no longer needed.
	if now, readErr := m.latest(ctx); readErr == nil && now.Source.KeyID == id {
		missing = id
		return err
	}
	return nil
}

// lacksKey reports whether this member has failed to get the key that decrypts the credentials in r.
func (m *Migrator) lacksKey(r *migrationstate.Record) bool {
	return r.Source.KeyID != "" && m.missingKey.Load() == r.Source.KeyID
}
