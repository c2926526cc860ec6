// Signs users in and out.

import * as api from "./api.js";
import { field, showDialog } from "./dialog.js";
import { button, byId, el, fill, notice } from "./dom.js";
import { reload } from "./route.js";

/**
 * The result of the open sign-in dialog, which concurrent requests share.
 * @type {Promise<boolean> | undefined}
 */
let signingIn;

/** Asks for a name and a password, and reports whether the user has signed in. */
async function askToSignIn() {
  const name = el("input", { autocomplete: "username", autocapitalize: "off", required: "" });
  const password = el("input", { type: "password", autocomplete: "current-password" });
  const signedIn = await showDialog({
    title: "Sign in",
    action: "Sign in",
    content: [
      api.hasToken() && notice("info", "Your session has expired. Sign in again to continue."),
      field("User", name),
      field("Password", password),
      !isSecureContext && notice("warn", "This connection has no TLS. The password is sent unencrypted."),
    ],
    submit: () => api.signIn(name.value, password.value),
  });
  if (!signedIn) api.signOut();
  signingIn = undefined;
  reload();
  return signedIn;
}

export const signIn = () => (signingIn ??= askToSignIn());

/**
 * Sends a request. If the token has expired, it lets the user sign in, and sends the request again.
 * @template T
 * @param {() => Promise<T>} request
 */
export async function withSignIn(request) {
  try {
    return await request();
  } catch (error) {
    if (!api.needsSignIn(error)) throw error;
    if (!(await signIn())) throw new Error("you are not signed in");
    return request();
  }
}

function signOut() {
  api.signOut();
  location.reload(); // removes the user's keys from the page, also if requests are in flight
}

/** Returns the user's name and permissions, and shows the name in the top bar. */
export async function loadSession() {
  const account = byId("account");
  try {
    const session = await api.session();
    if (!session.user) fill(account);
    else if (api.hasToken()) fill(account, el("bdi", {}, session.user), button("Sign out", signOut));
    else if (api.inSession) fill(account, el("bdi", {}, session.user), button("Switch user", signIn));
    else fill(account, el("bdi", {}, `${session.user} (certificate)`), button("Switch user", signIn));
    return session;
  } catch (error) {
    if (api.needsSignIn(error)) fill(account, button("Sign in", signIn));
    throw error;
  }
}
