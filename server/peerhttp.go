package server

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// peerMember is an element of the response to GET /members.
type peerMember struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitzero"`
}

// servePeerHTTP implements [startup.Options.PeerHTTP]. It answers the requests that tools send to etcd's peer port,
// but not those of etcd's peer protocol. Patroni uses /members to find the client addresses.
func (c *callbacks) servePeerHTTP(request io.Reader, response io.Writer) bool {
	r, err := http.ReadRequest(bufio.NewReader(request))
	if err != nil || r.URL.Path != "/members" && r.URL.Path != "/version" && r.URL.Path != "/raft/probing" {
		return false
	}
	header := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	var code int
	var body []byte
	switch s := c.server.Load(); {
	case r.Method != http.MethodGet:
		header.Set("Allow", http.MethodGet)
		code, body = http.StatusMethodNotAllowed, []byte("Method Not Allowed\n")
	case r.URL.Path == "/version":
		code, body = jsonBody(header, versions())
	case r.URL.Path == "/raft/probing":
		code, body = jsonBody(header, map[string]any{"OK": true, "Now": time.Now()})
	case s == nil:
		code, body = http.StatusServiceUnavailable, []byte("This node is starting.\n")
	default:
		code, body = s.peerMembers(header)
	}
	resp := http.Response{
		StatusCode: code, ProtoMajor: 1, ProtoMinor: 1, Header: header, Request: r, Close: true,
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}
	var out bytes.Buffer
	_ = resp.Write(&out)         // into memory
	_, _ = out.WriteTo(response) // the caller may have gone
	return true
}

// peerMembers returns the status code and the body of the response to GET /members.
func (s *Server) peerMembers(header http.Header) (code int, body []byte) {
	if s.cfg.Node.JoinToken != "" || s.cfg.Node.Token != "" {
		return http.StatusForbidden,
			[]byte("This cluster has a cluster token, so its peer port doesn't list the members. Use the client port.\n")
	}
	list := s.api.Members()
	if list == nil {
		return http.StatusServiceUnavailable, []byte("This node is in no cluster yet.\n")
	}
	header.Set("X-Etcd-Cluster-ID", strconv.FormatUint(list.Header.ClusterId, 16))
	return jsonBody(header, toPeerMembers(list.Members))
}

func toPeerMembers(members []*pb.Member) []peerMember {
	out := make([]peerMember, len(members))
	for i, m := range members {
		out[i] = peerMember{m.ID, m.PeerURLs, m.IsLearner, m.Name, m.ClientURLs}
		if m.Name != "" && len(m.ClientURLs) == 0 {
			out[i].ClientURLs = []string{} // Patroni fails without the field, and not all roles have an address
		}
	}
	return out
}

// jsonBody returns the status code and the body of a successful response in JSON.
func jsonBody(header http.Header, v any) (code int, body []byte) {
	header.Set("Content-Type", "application/json")
	body, _ = json.Marshal(v) // v has only plain values
	return http.StatusOK, append(body, '\n')
}
