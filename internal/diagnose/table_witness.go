package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

const (
	witnessAhead   = "{best} is behind the witness {witness}, and may lack acknowledged writes, at most those in {entries}"
	giveUpUnstored = reform + ". If a backup has a later state, restore that instead"
)

// Diagnostic messages about witnesses, read replicas, and clusters of two members.
var (
	TwoVoters = reason[func(members []string) Reason]("two_voters",
		"{members} both vote and store each write, so no write is lost with one of them; but the cluster stops if either fails",
		addWitness)
	WitnessAhead = reason[func(missing []string, best, witness, entries, clusterName string) Reason](
		reasoncode.WitnessAhead,
		"no leader is elected without {missing}: "+witnessAhead,
		"start {missing}, or repair the network; nothing is lost then. Only if its data is gone for good: "+giveUpUnstored)
	WitnessAheadOfAll = reason[func(best, witness, entries, clusterName string) Reason](
		reasoncode.WitnessAhead,
		"no leader is elected, although all voters with data run: "+witnessAhead, giveUpUnstored)
	WitnessHasSecrets = reason[func(name, addr string) Reason]("witness_has_secrets",
		"the witness {name} has joined with a cluster token, so it holds root's secrets: whoever has its disk can read and change all keys",
		"run `muster remove {name} --below-floor`, and delete its data directory and token. "+
			"Give the members "+newSecrets+". "+
			"Then start the witness with the output of `muster token witness {name} {addr}` as its {--token-file}")
	WitnessHadSecrets = reason[func(ids []string) Reason]("witness_has_secrets",
		"a former witness has had root's secrets, and these authorities and cluster tokens still work: {ids}",
		"give the members "+newSecrets)
	WitnessNotJoined = reason[func(name, addr, state, tokenID string) Reason](reasoncode.WitnessNotJoined,
		"the witness {name} has a witness token, but has not joined from {addr}: {state}",
		"start it there with that token as its {--token-file} and an empty data directory, and open that port for the members. "+
			"To give it up, run `muster token revoke {token ID}`")
	WitnessTokenUnused = reason[func(name, tokenID string) Reason](reasoncode.WitnessNotJoined,
		"the witness {name} is a member and runs, but the later witness token {token ID} for it is unused",
		"to keep the witness as it is, run `muster token revoke {token ID}`. "+
			"To replace it, stop it, and start it with the later token as its {--token-file} and an empty data directory")
	WitnessTokenRevoked = reason[func(name string) Reason]("witness_token_revoked",
		"the members don't connect to the witness {name}, because its witness token was revoked", newWitness)
	WitnessNotDialled = reason[func(addr string) Reason]("witness_not_dialled",
		"this witness opens no connections: it waits until the members with data dial it at {addr}",
		"run `muster why` at one of them, and check that {addr} leads to {--peer-listen}. "+
			"If the witness was removed, or the cluster was re-formed or restored, "+newWitness)
	WitnessOnStandby = reason[func(member string) Reason]("standby",
		"{member} is a witness on standby: a witness votes only if the members with data need one more vote",
		"keep it to replace a voter that leaves or fails; it gets a vote if there is an even number of members with data")
	WitnessNeverLeads = reason[func(member string) Reason](reasoncode.NoCandidate,
		"{member} is a witness: it has no data, and never leads", "choose a member that holds the data")
	ReadReplica = reason[func(member, name string) Reason](reasoncode.ReadReplica,
		"{member} is a read replica, and never votes", "to let it vote, restart {name} without {--role}")
	NoDataFounder = reason[func(founders string) Reason]("no_data_founder",
		"no cluster is founded: each of {founders} is a witness or a read replica",
		"start at least one founder without {--witness} and {--role}")
	ReplacingWitness = reason[func(member, other string) Reason]("replacing_witness",
		"{member} becomes a voter in place of the witness {other}, so that one more voter holds the data", "")
	ReplacingWitnessOut = reason[func(member, other string) Reason]("replacing_witness",
		"{member} becomes a witness on standby: {other} takes its place", "")
)
