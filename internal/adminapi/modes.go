package adminapi

// The values of admin.PortProtection.Mode.
const (
	ModePlain     = "plain"      // no TLS
	ModeJoinToken = "join_token" // no TLS, but nodes need the join token
	ModeAuto      = "auto"       // TLS with a self-signed certificate
	ModeFiles     = "files"      // TLS with a certificate from files or from a source
	ModeToken     = "token"      // TLS with a certificate that the cluster has issued
	ModeMoving    = "moving"     // the member has a token or TLS, but still accepts nodes without
	ModeClosed    = "closed"     // there is no such port
	ModeMixed     = "mixed"      // the addresses or the members differ, or a member does not report its mode
)
