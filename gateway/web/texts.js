// All texts that voters read: on the slip with their code, on the voting page and on the receipt. Organisers may translate them.

/** @typedef {Record<keyof typeof ENGLISH, string>} Texts */

/**
 * Returns a function that looks up a text by name and fills in its {placeholders}.
 * @param {Partial<Texts>} [own] the organiser's texts; missing ones stay English
 */
export const reader = (own = {}) => (/** @type {keyof Texts} */ name, /** @type {Record<string, string | number>} */ values = {}) =>
  (own[name] ?? ENGLISH[name]).replace(/\{(\w+)\}/g, (whole, key) => String(values[key] ?? whole))

// Keep this object valid JSON: the gateway reads the names of the texts from it with a JSON parser.
export const ENGLISH = {
  "lang": "en",
  "scan": "Scan the picture with your phone’s camera, or open",
  "type": "and type your code:",
  "contact": "Contact: {contact}",
  "network": "Network",
  "no_answer": "The election cannot be shown just now.",
  "not_begun": "Voting has not begun yet.",
  "begins": "It begins: {time}.",
  "opens": "This page opens by itself.",
  "no_codes": "Nobody votes on this page: the votes of this election come through the organiser’s own service.",
  "code": "Your code",
  "code_help": "It stands on your slip of paper. Small letters are fine, and hyphens may be left out.",
  "go_on": "Go on",
  "code_wrong": "This code is not complete, or has a wrong letter.",
  "code_unknown": "This code is not known here.",
  "compare": "Please compare it with your slip of paper.",
  "choose": "Choose one.",
  "choose_some": "Choose {count}.",
  "chosen": "Now there are {count}.",
  "none_chosen": "Nothing is chosen yet.",
  "blank": "None of them (a blank ballot)",
  "blank_alone": "A blank ballot has no names.",
  "cast": "Cast my ballot",
  "cast_for": "Cast my ballot for {option}",
  "encrypting": "Your ballot is being encrypted on this device …",
  "sending": "Your ballot is on its way …",
  "not_sent": "Your ballot is not sent yet.",
  "kept": "Kept safely, not counted yet.",
  "keep_open": "Please keep this page open: it goes on by itself.",
  "counted": "Your ballot is counted",
  "place": "Block {block}, ballot {ballot}",
  "record": "Record",
  "keep": "Keep the receipt",
  "no_receipt": "The receipt cannot be made just now. Your ballot is counted all the same. Please try again in a moment.",
  "print": "Print",
  "show": "Show it to another device",
  "show_help": "Scan this with the other device: it shows that your ballot is there. Your code is not in it.",
  "done": "You are done and can close this page. With the receipt, you can check at any time that your ballot is there.",
  "check": "Check a receipt",
  "result": "See the result",
  "used": "This code has been used already. The ballot that was cast first counts.",
  "used_help": "What was chosen just now does not count, and nothing has changed.",
  "not_taken": "Your ballot was not taken.",
  "late": "Your ballot came too late and does not count.",
  "over": "Voting is over.",
  "cancelled": "This election was cancelled."
}
