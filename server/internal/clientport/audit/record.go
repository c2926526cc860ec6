package audit

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"sync"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	// maxRecordBytes is the size at which an audit record is truncated. It fits a request of the default maximum size
	// even if every byte is escaped, so that a long key can't hide the keys after it.
	maxRecordBytes = 12 << 20
	// maxRefusedBytes limits the audit record of a request that had no effect, because anybody can send those.
	maxRefusedBytes = 16 << 10
)

// recordBuilder builds one line of JSON.
type recordBuilder struct {
	b         []byte
	time      time.Time
	limit     int // texts and lists end when b has this size
	truncated bool
	secrets   []string // see Config.Secrets
}

var records = sync.Pool{New: func() any { return new(recordBuilder) }}

// begin returns an audit record with the fields that all records have. The caller must release it.
func (l *Log) begin(action string, limit int) *recordBuilder {
	r := records.Get().(*recordBuilder)
	*r = recordBuilder{b: append(r.b[:0], '{'), time: l.cfg.Clock.Now(), limit: limit, secrets: l.cfg.Secrets}
	r.timestamp("time", r.time)
	r.verbatim("node", l.cfg.Node)
	r.text("action", action)
	return r
}

// finish ends the record and returns it as a line of JSON. The result is valid until the record is released.
func (r *recordBuilder) finish() []byte {
	if r.truncated {
		r.boolean("truncated", true)
	}
	r.b = append(r.b, '}', '\n')
	return r.b
}

func (r *recordBuilder) release() {
	if cap(r.b) <= 64<<10 {
		records.Put(r)
	}
}

// full reports whether the audit record has reached its size limit. If so, it marks the record as truncated.
func (r *recordBuilder) full() bool {
	r.truncated = r.truncated || len(r.b) >= r.limit
	return r.truncated
}

// comma separates the next field or element from the previous one.
func (r *recordBuilder) comma() {
	if last := r.b[len(r.b)-1]; last != '{' && last != '[' {
		r.b = append(r.b, ',')
	}
}

func (r *recordBuilder) field(name string) {
	r.comma()
	r.b = append(append(append(r.b, '"'), name...), '"', ':')
}

func (r *recordBuilder) boolean(name string, v bool) {
	r.field(name)
	r.b = strconv.AppendBool(r.b, v)
}

func (r *recordBuilder) number(name string, v int64) {
	r.field(name)
	r.b = strconv.AppendInt(r.b, v, 10)
}

// id adds the ID of a lease or a member to the audit record in hexadecimal, unless it is 0.
func (r *recordBuilder) id(name string, v uint64) {
	if v != 0 {
		r.field(name)
		r.b = fmt.Appendf(r.b, `"%016x"`, v)
	}
}

func (r *recordBuilder) timestamp(name string, t time.Time) {
	r.field(name)
	r.b = append(t.UTC().AppendFormat(append(r.b, '"'), "2006-01-02T15:04:05.000000Z"), '"')
}

// text adds a string field to the audit record, with any secrets redacted. An empty string is omitted.
func (r *recordBuilder) text(name, s string) { r.verbatim(name, r.redact(s)) }

// verbatim adds s to the audit record as it is, unless it is empty. If s is not valid UTF-8, which JSON can't hold,
// verbatim adds it in base64 under another name.
func (r *recordBuilder) verbatim(name, s string) {
	if s == "" || r.full() {
		return
	}
	if !utf8.ValidString(s) {
		if room := (r.limit - len(r.b)) / 4 * 3; len(s) > room {
			s, r.truncated = s[:room], true
		}
		r.field(name + "_base64")
		r.b = append(base64.StdEncoding.AppendEncode(append(r.b, '"'), []byte(s)), '"')
		return
	}
	r.field(name)
	b := append(r.b, '"')
	for _, c := range s {
		if len(b) >= r.limit {
			r.truncated = true
			break
		}
		switch {
		case c == '"' || c == '\\':
			b = append(b, '\\', byte(c))
		case ' ' <= c && c <= '~':
			b = append(b, byte(c))
		case unicode.IsPrint(c):
			b = utf8.AppendRune(b, c)
		default: // it might end the line for some reader, control a terminal, or be invisible
			for _, unit := range utf16.AppendRune(make([]uint16, 0, 2), c) {
				b = hex.AppendEncode(append(b, `\u`...), []byte{byte(unit >> 8), byte(unit)})
			}
		}
	}
	r.b = append(b, '"')
}

// keys adds a key and an optional range end to the audit record. Keys are never redacted, so a client can't hide a key
// from the log by making it look like a secret.
func (r *recordBuilder) keys(key, end []byte) {
	r.verbatim("key", string(key))
	r.verbatim("range_end", string(end))
}
