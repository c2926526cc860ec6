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
 * Sends a write. It returns false if somebody else has changed the key first.
 * @param {() => Promise<unknown>} request
 */
async function write(request) {
  try {
    await withSignIn(request);
    return true;
  } catch (error) {
    if (api.isConflict(error)) return false;
    if (api.isUnavailable(error))
      throw new Error(`${sentence(error)} It is unknown whether the change was made. Trying again is safe.`);
    throw error;
  }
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
      if (!(await write(() => api.put(key, value)))) throw new Error("This key exists already. It was not changed.");
      toast("Key created");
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
      if (await write(() => api.put(key, value, current))) return true;
      current = await withSignIn(() => api.get(key));
      if (api.exists(current) && current.value === value) return true; // an earlier attempt may have saved it
      reload();
      throw new Error(
        api.exists(current)
          ? "Not saved: the key was changed while you were editing. Choose Review to compare your text with the new value."
          : "Not saved: the key was deleted while you were editing. Choose Review to create it again, without a lease.",
      );
    },
  });
  if (!saved) return;
  toast("Key saved");
  reload(link({ key }));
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
      const deleted = await write(() => api.remove(key, current));
      reload();
      if (!deleted)
        throw new Error("The key was changed or deleted since you opened it. Cancel to see its current state.");
      toast("Key deleted");
    },
  });
}
