package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// Deprecated: These types have moved to package admin.
type (
	ClusterStatus = admin.ClusterStatus
	Done          = admin.Done
	Error         = admin.Error
	Explains      = admin.Explains
	MemberLine    = admin.MemberLine
	Outcome       = admin.Outcome
	PolicyAnswer  = admin.PolicyAnswer
	PolicyEdit    = admin.PolicyEdit
	Recorded      = admin.Recorded
	WhyAnswer     = admin.WhyAnswer
)

// Deprecated: These constants have moved to package admin.
const (
	DidNotHappen = admin.DidNotHappen
	Unknown      = admin.Unknown
)

// Explain returns the reasons why a node is waiting, as shown by `muster why`.
//
// Deprecated: Use [admin.Explain].
func Explain(ctx context.Context, n Explains, all bool) WhyAnswer { return admin.Explain(ctx, n, all) }

// WhyAlarms explains each alarm for `muster why`: what the alarm prevents, and how to clear it.
//
// Deprecated: [Server.Why] includes these explanations.
func WhyAlarms(st *cluster.Status, alarms []*pb.AlarmMember) []event.Reason {
	return maintenance.WhyAlarm(st, alarms)
}

// SpeaksTLS is the start of the error text that a plain HTTP request gets on a TLS port.
//
// Deprecated: It was exported for muster's commands, which no longer use it.
const SpeaksTLS = listener.SpeaksTLS

// NeedsCertificate is the start of the error text for a caller without credentials, on an address whose
// certificate comes from the cluster.
//
// Deprecated: It was exported for muster's commands, which no longer use it.
const NeedsCertificate = access.NeedsCertificate
