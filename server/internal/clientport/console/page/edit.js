// Creates, edits and deletes keys, each after a confirmation.

import { withSignIn } from "./account.js";
import * as api from "./api.js";
import { escapeKey, parseEscaped } from "./bytes.js";
import { field, showDialog } from "./dialog.js";
import { el, toast } from "./dom.js";
import { valueEditor } from "./editor.js";
import { sentence } from "./format.js";
import { folderOf, link, reload } from "./route.js";
import { difference } from "./value.js";

/** @import { Bytes } from "./bytes.js" */

/** @param {Bytes} key */
const keyName = (key) => el("p", "key-name", escapeKey(key));

/**
 * Puts a key, or deletes it if value is undefined, unless it has changed since the user saw it. It returns the key's
 * version if that has prevented the write, and undefined if the key is as the user wants it.
 * @param {Bytes} key
 * @param {Bytes | undefined} value
 * @param {api.Version | undefined} seen
 * @param {string} done The message after the write.
 */
async function write(key, value, seen, done) {
  try {
    await withSignIn(() => api.write(key, value, seen));
  } catch (error) {
    if (!api.isConflict(error)) throw new Error(sentence(error) + advice(error));
    // The change may be that of an earlier attempt, whose response was lost.
    const current = await withSignIn(() => api.get(key));
    if ((api.exists(current) ? current.value : undefined) !== value) return current;
    done = value === undefined ? "The key is deleted already" : "The key has this value already";
  }
  toast(done);
}

/**
 * Returns what the user should know after a write has failed.
 * @param {unknown} error
 */
function advice(error) {
  const outcome = api.isUnavailable(error) ? " It is unknown whether the change was made." : "";
  if (api.hasEnded(error)) return `${outcome} Copy what you have typed, and run muster console again.`;
  return outcome && `${outcome} Trying again is safe.`;
}

/**
 * Shows what a put would change, and reports whether the user agrees.
 * @param {Bytes} key
 * @param {Bytes} value
 * @param {api.Version} [current]
 */
function confirmPut(key, value, current) {
  const exists = api.exists(current);
  return showDialog({
    title: exists ? "Save this change?" : "Create this key?",
    action: exists ? "Save" : "Create",
    wide: true,
    content: [
      keyName(key),
      difference(current?.value ?? "", value),
      exists && current?.lease !== "0" && el("p", "muted", "The key keeps its lease."),
    ],
  });
}

/**
 * Lets the user create a key.
 * @param {Bytes} prefix The suggested start of the key.
 */
export async function createKey(prefix) {
  const name = el("input", { class: "mono", required: "", spellcheck: "false", autocapitalize: "off" });
  name.value = escapeKey(prefix);
  const editor = valueEditor("");
  await showDialog({
    title: "New key",
    action: "Review",
    wide: true,
    content: [field("Key", name), editor.element],
    unsaved: editor.changed,
    async submit() {
      const key = parseEscaped(name.value);
      const value = editor.value();
      if (!(await confirmPut(key, value))) return false;
      const other = await write(key, value, undefined, "Key created");
      if (other)
        throw new Error(
          api.exists(other) ? "This key exists already, with another value." : "This key was just deleted. Try again.",
        );
      reload(link({ prefix: folderOf(key), key }));
    },
  });
}

/**
 * Lets the user change a key.
 * @param {Bytes} key
 * @param {api.Version} current
 * @param {Bytes} draft The value to start from.
 */
export async function editKey(key, current, draft) {
  const editor = valueEditor(draft);
  const saved = await showDialog({
    title: "Edit key",
    action: "Review",
    wide: true,
    content: [keyName(key), editor.element],
    unsaved: editor.changed,
    async submit() {
      const value = editor.value();
      if (!(await confirmPut(key, value, current))) return false;
      const other = await write(key, value, current, "Key saved");
      if (!other) return true;
      current = other;
      reload();
      throw new Error(
        api.exists(current)
          ? "The key has another value: it was changed while you were editing. Choose Review to compare your text with the new value."
          : "The key was deleted while you were editing. Choose Review to create it again, without a lease.",
      );
    },
  });
  if (saved) reload(link({ key }));
}

/**
 * Lets the user delete a key.
 * @param {Bytes} key
 * @param {api.Version} current
 */
export async function deleteKey(key, current) {
  await showDialog({
    title: "Delete this key?",
    action: "Delete",
    danger: true,
    content: [keyName(key), el("p", "muted", "Its values stay in the history until the next compaction.")],
    async submit() {
      const other = await write(key, undefined, current, "Key deleted");
      reload();
      if (other) throw new Error("The key was changed since you opened it. Cancel to see its current state.");
    },
  });
}
