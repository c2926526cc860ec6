package diagnose

// SettingsDiffer is found only by a survey, which no other node quotes, so its text may name a setting.
var SettingsDiffer = reason[func(setting, values string) Reason]("settings_differ",
	"the members differ in {setting}: {values}",
	"set the same value on all members, and restart those that you have changed, one at a time; "+
		"during such a change, this is normal")
