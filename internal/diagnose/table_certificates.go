package diagnose

const loadRenewal = "give the client the renewed file, and restart it if it reads the file only once"

// Diagnostic messages about client certificates, and about the replacement of their authority.
var (
	ClientCertificateExpiring = reason[func(expiry, client string) Reason]("client_certificate_expiring",
		"a client certificate that is in use is valid only until {expiry}; it belongs to {client}",
		"run `muster cert renew` with the client's files, from a timer; if the certificate has expired or reached its end, "+
			"issue another with `muster cert client`, and restart the client")
	RenewalUnused = reason[func(expiry, client string) Reason]("client_certificate_expiring",
		"a client certificate was renewed, but the earlier one is still in use, and valid only until {expiry}; it belongs to {client}",
		loadRenewal)
	RotationAwaitsRenewals = reason[func(count int) Reason]("rotation_pending",
		"the cluster's authority is being replaced, but {count:certificate} of the old one must still be renewed",
		"`muster cert status` names the clients; run `muster cert renew` for each, and then `muster cert retire`")
	RotationAwaitsClient = reason[func(client string) Reason]("rotation_pending",
		"the cluster's authority is being replaced, but a client uses a certificate of the old one instead of its renewal; it is {client}",
		loadRenewal+"; then run `muster cert retire`")
	RotationAwaitsRetire = reason[func() Reason]("rotation_pending",
		"the cluster's authority is being replaced; all listed certificates were renewed, but the old authority is still trusted",
		"run `muster cert retire`, which first checks that it locks no client out")
)
