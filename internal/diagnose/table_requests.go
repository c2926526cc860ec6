package diagnose

// requestRows holds the reasons about requests of clients that wait for their turn.
var requestRows = []row{
	{"responses_waiting", "memory for responses is short ({used} of {limit} in use), which has delayed {count:request} by up to {time}; " +
		"small requests are not delayed",
		"this member's log names the client that needs the most: stop it, or make it read in pages; or restart " +
			"this member with more memory and a larger --response-memory-bytes"},
	{"passwords_waiting", "passwords arrive faster than they are checked, which has delayed {count:request} by up to {time}",
		"wait; if it happens often, make the clients keep their tokens, or give this member more processors"},
}
