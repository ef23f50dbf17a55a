// The only way to the browser's storage. Where that is blocked (as with cookies), missing or full, values stay in
// memory until the page is left.

/** @param {() => Storage} open even naming a blocked storage throws */
function storeIn(open) {
  /** @type {Map<string, string>} */
  const unsaved = new Map()
  return {
    /** @param {string} name */
    get(name) {
      try {
        return unsaved.get(name) ?? open().getItem(name)
      } catch {
        return null
      }
    },

    /** Returns false if the value is only in memory. @param {string} name @param {string} value */
    set(name, value) {
      try {
        open().setItem(name, value)
        unsaved.delete(name)
        return true
      } catch {
        this.remove(name) // an outdated value must not come back
        unsaved.set(name, value)
        return false
      }
    },

    /** @param {string} name */
    remove(name) {
      unsaved.delete(name)
      try {
        open().removeItem(name)
      } catch {
        /* a blocked storage has nothing to remove */
      }
    },

    /** Whether a value is only in memory. @param {string} name */
    isUnsaved: (name) => unsaved.has(name),
  }
}

/** Keeps values until the tab is closed. */
export const tabStore = storeIn(() => sessionStorage)

/** Keeps values for all tabs, and for later visits. */
export const browserStore = storeIn(() => localStorage)
