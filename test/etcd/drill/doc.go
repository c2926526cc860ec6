// Package drill runs three voters and a standby through random faults and routine
// procedures, one at a time, while clients write and compact. No acknowledged write may be
// lost, a quiet watch at another member must survive each fault, the members must end with
// equal data, and no fault may need an operator.
//
// By default each kind of fault occurs once. A longer run, from the repository's root:
//
//	make drill DRILL='-for 10m -seed 2'
//
// The seed chooses the faults and their victims. It does not control the timing.
package drill
