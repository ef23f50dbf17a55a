// Shows a message if a page's script throws an unexpected error, or cannot be loaded.
// It runs before the other scripts. It imports nothing and uses old syntax, so that it works where they do not.

/** @param {unknown} reason */
function showFailure(reason) {
  const main = document.querySelector('main')
  if (!main || document.getElementById('failure')) return
  const notice = document.createElement('div')
  notice.id = 'failure'
  notice.className = 'notice bad screen'
  notice.lang = 'en'
  notice.setAttribute('role', 'alert')
  const lines = [
    ['strong', 'This page has met an error, and may not go on.'],
    ['p', 'Save what it shows, if you need that. Then open your link again.'],
    ['p', 'If that fails, update this device, or use another one. Voting needs iOS 15 or Chrome 86, or later.'],
    ['code', String(reason).slice(0, 300)],
  ]
  for (const [tag, text] of lines) notice.appendChild(document.createElement(tag)).textContent = text
  main.prepend(notice)
  notice.scrollIntoView({ block: 'nearest' })
}

addEventListener('unhandledrejection', (event) => showFailure(event.reason))
addEventListener(
  'error',
  (event) => {
    if (event.target === window) showFailure(event.message)
    else if (event.target instanceof HTMLScriptElement) showFailure('A script could not be loaded.')
  },
  true, // an element's error does not bubble
)
