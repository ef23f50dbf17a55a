// Reads links that were changed on their way: mail filters encode them and add queries, and sentences add punctuation.

/** This page's link, as in /v/ID#FRAGMENT. The # may have become %23. Both parts are still percent-encoded. */
export function ownLink() {
  const [path, ...rest] = (location.pathname + location.search + location.hash).split(/(#|%(?:25)*23)/)
  const segment = path.split(/[/?]/)[2] ?? ''
  return { id: segment.replace(/(%[0-9a-f]{2}|\W)+$/i, ''), fragment: rest.slice(1).join('') }
}

/** Undo one round of percent-encoding; null if the text is malformed. @param {string} text */
export function decoded(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return null
  }
}
