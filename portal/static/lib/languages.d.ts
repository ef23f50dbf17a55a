// The type of languages.js, which the portal makes at startup from the gateway's texts for voters.

import texts from '../../../gateway/messages/texts.json'

export const ENGLISH: typeof texts
export const TRANSLATIONS: Record<string, typeof texts | undefined>
