package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// The buckets of raft-boltdb.
var logsBucket, confBucket = []byte("logs"), []byte("conf")

// isBolt reports whether path is a database of bbolt.
func isBolt(path string) (bool, error) {
	const magic, magicOffset, minSize = 0xED0CDAED, 16, 4096
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() < minSize {
		return false, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	var b [4]byte
	_, err = f.ReadAt(b[:], magicOffset)
	return binary.NativeEndian.Uint32(b[:]) == magic, err
}

// openBolt opens a database with a shared lock.
func openBolt(path string) (*bbolt.DB, error) {
	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: time.Millisecond})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, ErrInUse
	}
	return db, err
}

// openBoltLog returns the log of raft-boltdb in the database of tx, or nil if the database has other content.
func (s *Stores) openBoltLog(tx *bbolt.Tx) (Log, error) {
	logs, conf := tx.Bucket(logsBucket), tx.Bucket(confBucket)
	if logs == nil || conf == nil {
		return nil, nil
	}
	if term := conf.Get([]byte(TermKey)); term != nil {
		s.Term = max(s.Term, binary.BigEndian.Uint64(term))
	}
	l := &boltLog{db: tx.DB()}
	if key, _ := logs.Cursor().Last(); key != nil {
		l.last = binary.BigEndian.Uint64(key)
	}
	return l, nil
}

// boltLog is the [Log] of raft-boltdb.
type boltLog struct {
	db   *bbolt.DB
	last uint64
}

func (l *boltLog) LastIndex() (uint64, error) { return l.last, nil }

func (l *boltLog) GetLog(index uint64, log *raft.Log) error {
	return catchDamage(func() error {
		return l.db.View(func(tx *bbolt.Tx) error {
			value := tx.Bucket(logsBucket).Get(binary.BigEndian.AppendUint64(nil, index))
			if value == nil {
				return raft.ErrLogNotFound
			}
			return DecodeMsgpack(value, log)
		})
	})
}

var msgpack codec.MsgpackHandle

// DecodeMsgpack decodes b into the value that v points to, as hashicorp/raft and raft-boltdb do.
func DecodeMsgpack(b []byte, v any) error {
	return codec.NewDecoder(bytes.NewReader(b), &msgpack).Decode(v)
}
