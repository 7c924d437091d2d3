/**
 * Finds the characters that typing and pasting add to a name or topic by accident. The console cannot import the
 * broker's code, so this repeats `src/base/stray-characters.ts`. A test keeps the two equal.
 */

/** Control, format and other invisible characters, and all spaces except U+0020. */
const HIDDEN = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\p{Default_Ignorable_Code_Point}]/gu
/** Joiners and variation selectors are part of the spelling of emoji and of scripts such as Persian and Devanagari. */
const SPELLING =
  /(?<=\p{Extended_Pictographic})\uFE0F|\uFE0F(?=\u20E3)|(?<=\p{Extended_Pictographic}.?)\u200D(?=\p{Extended_Pictographic})|(?<=(?!\p{sc=Latin})[\p{L}\p{M}])[\u200C\u200D](?=\p{L})/gu
const QUOTE_AT_END = /^["'`‘’‚“”„«»‹›]|["'`‘’‚“”„«»‹›]$/

/** Describes the first stray character of a name or topic, as in `ends with a space`. Returns null if it has none. */
export function findStray(text: string): string | null {
  const hidden = text.replace(SPELLING, '').match(HIDDEN)?.[0]
  if (hidden !== undefined) {
    const code = hidden.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0')
    return `contains the invisible character U+${code}`
  }
  if (text.startsWith(' ')) return 'begins with a space'
  if (text.endsWith(' ')) return 'ends with a space'
  if (QUOTE_AT_END.test(text)) return 'has a quotation mark as part of it'
  return / \/|\/ /.test(text) ? 'has a space next to a /' : null
}

/** Like {@link findStray} for the topic pattern of a rule. It also finds other products' syntax, which is literal here. */
export function findStrayInPattern(pattern: string): string | null {
  if (/(?:^|\/)(?:\*\*?|[＃＋])(?:\/|$)/.test(pattern)) return 'has a level that is not a wildcard: MQTT has + and #'
  if (/\$\{\w+\}/.test(pattern)) return 'has a variable that is not replaced: the variables are %u, %c and %t'
  return findStray(pattern) ?? (/[,;] |[,;]$/.test(pattern) ? 'is one topic, not a list' : null)
}
