package differential

import (
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// authProgram manages users and roles and sends requests as different users. Most
// programs enable authentication.
func authProgram(g *gen) program {
	var steps []Step
	for range 5 + g.IntN(20) {
		steps = append(steps, g.authSetup())
	}
	if !g.one(5) {
		steps = append(steps, enableAuth()...)
		for range g.IntN(5) {
			steps = append(steps, g.authenticate())
		}
	}
	for range 10 + g.IntN(50) {
		step := g.authStep()
		step.As = g.as()
		steps = append(steps, step)
	}
	return program{steps: steps}
}

// certificateProgram is authProgram with more requests without a token.
func certificateProgram(g *gen) program {
	prog := authProgram(g)
	for i := range prog.steps {
		if step := &prog.steps[i]; !step.kept && step.As != "" && g.one(2) {
			step.As = ""
		}
	}
	return prog
}

// enableAuth returns the steps that enable authentication and authenticate root.
func enableAuth() []Step {
	root := &pb.AuthUserAddRequest{Name: "root", Password: passwords[0], Options: &authpb.UserAddOptions{}}
	return kept(
		Step{Method: "Auth/UserAdd", Req: root},
		Step{Method: "Auth/UserChangePassword", Req: &pb.AuthUserChangePasswordRequest{Name: "root", Password: passwords[0]}},
		Step{Method: "Auth/RoleAdd", Req: &pb.AuthRoleAddRequest{Name: "root"}},
		Step{Method: "Auth/UserGrantRole", Req: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		Step{Method: "Auth/AuthEnable", Req: &pb.AuthEnableRequest{}},
		Step{Method: "Auth/Authenticate", Req: &pb.AuthenticateRequest{Name: "root", Password: passwords[0]}},
	)
}

// kept marks steps that shrink must not remove.
func kept(steps ...Step) []Step {
	for i := range steps {
		steps[i].kept = true
	}
	return steps
}

// as returns a user: often an existing one, sometimes nobody, or a user without a
// token.
func (g *gen) as() string { return pick(g, "root", "root", "u1", "u1", "u2", "u2", "", "ghost") }

func (g *gen) user() string {
	if g.one(20) {
		return pick(g, "", "nobody", "root")
	}
	return pick(g, "u1", "u2", "u3")
}

func (g *gen) role() string {
	if g.one(20) {
		return pick(g, "", "nothing", "root")
	}
	return pick(g, "r1", "r2", "r3")
}

// password returns one of the passwords that reset knows.
func (g *gen) password() string { return pick(g, "root", "root", "root", "other") }

func (g *gen) authenticate() Step {
	name := pick(g, "u1", "u2", g.user())
	return Step{Method: "Auth/Authenticate", Req: &pb.AuthenticateRequest{Name: name, Password: pick(g, "root", "root", "other", "", "wrong")}}
}

// authSetup creates users and roles more often than it deletes them.
func (g *gen) authSetup() Step {
	switch n := g.IntN(20); {
	case n < 4:
		return g.userAdd()
	case n < 7:
		return Step{Method: "Auth/RoleAdd", Req: &pb.AuthRoleAddRequest{Name: g.role()}}
	case n < 11:
		return Step{Method: "Auth/UserGrantRole", Req: &pb.AuthUserGrantRoleRequest{User: g.user(), Role: g.role()}}
	case n < 15:
		return Step{Method: "Auth/RoleGrantPermission", Req: &pb.AuthRoleGrantPermissionRequest{Name: g.role(), Perm: g.permission()}}
	default:
		return g.authManage()
	}
}

func (g *gen) userAdd() Step {
	r := &pb.AuthUserAddRequest{Name: g.user(), Password: g.password()}
	if r.Name != "root" && g.one(6) {
		r.Password, r.Options = pick(g, "", "root"), &authpb.UserAddOptions{NoPassword: g.one(2)}
	}
	return Step{Method: "Auth/UserAdd", Req: r}
}

func (g *gen) authManage() Step {
	perm := g.permission()
	return pick(g,
		Step{Method: "Auth/UserGet", Req: &pb.AuthUserGetRequest{Name: g.user()}},
		Step{Method: "Auth/UserList", Req: &pb.AuthUserListRequest{}},
		Step{Method: "Auth/UserDelete", Req: &pb.AuthUserDeleteRequest{Name: g.user()}},
		Step{Method: "Auth/UserChangePassword", Req: &pb.AuthUserChangePasswordRequest{Name: g.user(), Password: g.password()}},
		Step{Method: "Auth/UserRevokeRole", Req: &pb.AuthUserRevokeRoleRequest{Name: g.user(), Role: g.role()}},
		Step{Method: "Auth/RoleGet", Req: &pb.AuthRoleGetRequest{Role: g.role()}},
		Step{Method: "Auth/RoleList", Req: &pb.AuthRoleListRequest{}},
		Step{Method: "Auth/RoleDelete", Req: &pb.AuthRoleDeleteRequest{Role: g.role()}},
		Step{Method: "Auth/RoleRevokePermission", Req: &pb.AuthRoleRevokePermissionRequest{Role: g.role(), Key: perm.GetKey(), RangeEnd: perm.GetRangeEnd()}},
		Step{Method: "Auth/AuthStatus", Req: &pb.AuthStatusRequest{}},
	)
}

func (g *gen) permission() *authpb.Permission {
	if g.one(40) {
		return nil
	}
	key := g.key()
	p := &authpb.Permission{Key: key, RangeEnd: g.end(key), PermType: authpb.Permission_Type(g.IntN(3))}
	if g.one(40) {
		p.PermType = 5
	}
	return p
}

func (g *gen) authStep() Step {
	switch n := g.IntN(100); {
	case n < 20:
		return g.authSetup()
	case n < 28:
		return g.authenticate()
	case n < 30:
		return pick(g, Step{Method: "Auth/AuthDisable", Req: &pb.AuthDisableRequest{}}, Step{Method: "Auth/AuthEnable", Req: &pb.AuthEnableRequest{}})
	case n < 40:
		g.lease = true
		return g.leaseStep()
	case n < 48:
		return g.maintenanceStep()
	case n < 52:
		return g.memberStep()
	case n < 60:
		return g.lockStep()
	default:
		return g.kvStep()
	}
}

// watchers are the users of the program's Watch streams.
var watchers = [maxStreams]string{"u1", "u2", "root"}

// guardedProgram watches keys as users whose permissions change in the meantime.
func guardedProgram(g *gen) program {
	steps := []Step{
		{Method: "Auth/RoleAdd", Req: &pb.AuthRoleAddRequest{Name: "mark"}},
		{Method: "Auth/RoleGrantPermission", Req: &pb.AuthRoleGrantPermissionRequest{Name: "mark", Perm: &authpb.Permission{Key: markKey}}},
	}
	for _, name := range []string{"r1", "r2"} {
		steps = append(steps, Step{Method: "Auth/RoleAdd", Req: &pb.AuthRoleAddRequest{Name: name}})
	}
	for _, name := range watchers[:2] {
		steps = append(steps, Step{Method: "Auth/UserAdd", Req: &pb.AuthUserAddRequest{Name: name, Password: passwords[0]}},
			Step{Method: "Auth/UserGrantRole", Req: &pb.AuthUserGrantRoleRequest{User: name, Role: "mark"}})
	}
	steps = append(steps, enableAuth()...)
	for _, name := range watchers[:2] {
		steps = append(steps, Step{Method: "Auth/Authenticate", Req: &pb.AuthenticateRequest{Name: name, Password: passwords[0]}})
	}
	steps = kept(steps...)
	for range 20 + g.IntN(40) {
		step := g.guardedStep()
		if hurries(step) {
			steps = append(steps, Step{Method: syncMethod})
		}
		if strings.Contains(step.Method, "Revoke") { // muster would end the streams of u1 and u2; see Differences
			steps = append(steps, kept(Step{Method: syncMethod}, Step{Method: closeMethod}, Step{Method: closeMethod, Stream: 1})...)
		}
		steps = append(steps, step)
	}
	return program{steps: steps}
}

func (g *gen) guardedStep() Step {
	user, role := pick(g, "u1", "u2"), pick(g, "r1", "r2")
	var step Step
	switch n := g.IntN(20); {
	case n < 6:
		step = g.watchStep(false)
		step.As = watchers[step.Stream]
		return step
	case n < 8:
		step = Step{Method: "Auth/RoleGrantPermission", Req: &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}}
	case n < 9:
		p := g.permission()
		step = Step{Method: "Auth/RoleRevokePermission", Req: &pb.AuthRoleRevokePermissionRequest{Role: role, Key: p.GetKey(), RangeEnd: p.GetRangeEnd()}}
	case n < 11:
		step = Step{Method: "Auth/UserGrantRole", Req: &pb.AuthUserGrantRoleRequest{User: user, Role: role}}
	case n < 12:
		step = Step{Method: "Auth/UserRevokeRole", Req: &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}}
	default:
		step = g.kvStep()
	}
	step.As = "root"
	if g.one(4) {
		step.As = user
	}
	return step
}

// jwtProgram manages users and roles with signed tokens, many of which are invalid.
func jwtProgram(g *gen) program {
	prog := authProgram(g)
	for range 3 {
		at := g.IntN(len(prog.steps) + 1)
		if at == len(prog.steps) || !prog.steps[at].kept {
			prog.steps = slices.Insert(prog.steps, at, g.briefWatch()...)
		}
	}
	for i := range prog.steps {
		step := &prog.steps[i]
		if step.kept || step.As == "" {
			continue
		}
		step.Token = g.tokenForm(step.As)
		if step.Method != "Auth/Authenticate" && step.Method != watchMethod && g.one(5) {
			step.JSON = g.asJSON(*step).JSON
		}
	}
	return prog
}

// briefWatch returns a watch that ends before users or roles change, because they
// invalidate its token.
func (g *gen) briefWatch() []Step {
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: g.watchCreate()}}
	return []Step{{Method: watchMethod, As: g.as(), Req: create}, {Method: syncMethod}, {Method: closeMethod}}
}

// tokenForm returns a token for the user, mostly a valid one.
func (g *gen) tokenForm(user string) *tokenForm {
	f := &tokenForm{claims: `{"username":"` + user + `","revision":REV,"exp":LATER}`}
	if g.one(2) {
		return f
	}
	switch g.IntN(4) {
	case 0:
		f.damage = pick(g, "cut", "unsigned", "changed", "bearer", "parts")
	case 1:
		f.key = "other"
		if g.one(2) {
			f.key, f.method = "public", "HS256"
		}
	case 2:
		f.method = pick(g, "none", "RS512", "HS384", "PS256", "ES256", "EdDSA", "RS256", "HS256")
	default:
		f.claims = g.claims(user)
	}
	return f
}

// claims returns unusual claims.
func (g *gen) claims(user string) string {
	name := `"username":"` + user + `"`
	if g.one(2) {
		return `{` + name + `,"revision":REV,` + pick(g,
			`"exp":PAST`, `"exp":"LATER"`, `"exp":null`, `"exp":0`, `"exp":-1`, `"exp":1e300`, `"exp":LATER.5`, `"Exp":PAST`, `"exp":{}`,
			`"nbf":LATER`, `"nbf":PAST`, `"nbf":"x"`, `"nbf":null`, `"iat":LATER`, `"iat":"x"`, `"iat":null`,
			`"iss":5`, `"iss":null`, `"sub":[]`, `"aud":5`, `"aud":["a","b"]`, `"aud":[5]`, `"jti":{}`, `"more":{"a":[1,2]}`,
			`"username":"root"`, `"revision":1`, `"Username":"root"`) + `}`
	}
	return pick(g,
		`{"revision":REV}`, `{`+name+`}`, `{}`, `[]`, `null`, `5`, `"text"`, `nonsense`, ``,
		`{`+name+`,"revision":"REV"}`, `{`+name+`,"revision":null}`, `{`+name+`,"revision":REV.9}`, `{`+name+`,"revision":REV.0}`,
		`{`+name+`,"revision":OLD}`, `{`+name+`,"revision":0}`, `{`+name+`,"revision":1e3}`, `{`+name+`,"revision":1e18}`, `{`+name+`,"revision":[REV]}`,
		`{"Username":"`+user+`","revision":REV}`, `{"USERNAME":"`+user+`","Revision":REV}`,
		`{"username":5,"revision":REV}`, `{"username":null,"revision":REV}`, `{"username":"","revision":REV}`, `{"username":["`+user+`"],"revision":REV}`,
		`{`+name+`,"revision":REV}`, `{`+name+`,"revision":REV} x`, `{`+name+`,"revision":REV}{}`,
		`{`+name+`,"revision":1000000}`, `{`+name+`,"revision":REV,"revision":0}`,
	)
}
