package diagnose

// SettingsDiffer may name a setting in its text, because only a survey reports it, and no other node repeats that text.
var SettingsDiffer = reason[func(setting, values string) Reason]("settings_differ",
	"the members differ in {setting}: {values}",
	"set the same value on all members, and restart those that you have changed, one at a time; "+
		"during such a change, this is normal")
