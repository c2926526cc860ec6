package diagnose

// Diagnostic messages about a process that is short of file descriptors.
var (
	DescriptorsForClients = reason[func(limit, room int) Reason]("descriptor_limit",
		"this process may use {limit} file descriptors, which leaves {room} for connections of clients, and these are "+
			"nearly all in use; idle connections are closed for new ones, and further connections with watches are refused",
		"close the connections that clients don't need, or raise the limit (LimitNOFILE in systemd, or ulimit -n)")
	DescriptorsForPeers = reason[func(limit int) Reason]("descriptor_limit",
		"this process may use {limit} file descriptors, and connections to the peer port that don't complete their greeting "+
			"have used up their share; the oldest are closed for new ones",
		"stop the program that opens them, or raise the limit (LimitNOFILE in systemd, or ulimit -n)")
	DescriptorsExhausted = reason[func(limit int) Reason]("descriptor_limit",
		"this process, which may use {limit} file descriptors, or its machine has had none left; the member closes "+
			"connections of clients, and waits until it can open its files",
		"raise the limit (LimitNOFILE in systemd, or ulimit -n; fs.file-max for the machine)")
)
