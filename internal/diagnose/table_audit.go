package diagnose

// Diagnostic messages about the audit log.
var (
	AuditFailing = reason[func(cause string, count int) Reason]("audit_failing",
		"the audit log can't be written ({cause}), and has lost {count:record} since this member started; requests are still served",
		"make room for the file that {--audit-log} names, or check the program that reads it; if there are too many records, "+
			"restart this member with {--audit-reads=false}")
)
