/**
 * Finds the characters that typing and pasting add to a name or topic by accident. MQTT allows them all, so they are
 * never removed: the text is refused or marked, and its author decides.
 */

/** Control, format and other invisible characters, and all spaces except U+0020. */
const HIDDEN = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\p{Default_Ignorable_Code_Point}]/gu
/** Joiners and variation selectors are part of the spelling of emoji and of scripts such as Persian and Devanagari. */
const SPELLING =
  /(?<=\p{Extended_Pictographic})\uFE0F|\uFE0F(?=\u20E3)|(?<=\p{Extended_Pictographic}.?)\u200D(?=\p{Extended_Pictographic})|(?<=(?!\p{sc=Latin})[\p{L}\p{M}])[\u200C\u200D](?=\p{L})/gu
const QUOTE_AT_END = /^["'`‘’‚“”„«»‹›]|["'`‘’‚“”„«»‹›]$/
/** A `*` at either end of a level or word, or a level such as `>`, a full-width `#` or `{id}`. */
const FOREIGN_WILDCARD = /(?:^|[/.])\*|\*(?:[/.]|$)|(?:^|\/)(?:[＃＋>]|\{\w+\})(?:\/|$)/
/** A comma between digits is part of a number, as in coordinates. The semicolon of `$stream/NAME@START;OPTION` is no list. */
const LIST_SEPARATOR = /(?<!\d),|,(?!\d)|; |;$/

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

/** Like {@link findStray} for a topic filter. It also finds lists and other products' wildcards, which are literal here. */
export function findStrayInFilter(filter: string): string | null {
  if (FOREIGN_WILDCARD.test(filter)) return 'has a level that is not a wildcard: MQTT has + and #'
  return findStray(filter) ?? (LIST_SEPARATOR.test(filter) ? 'is one topic, not a list' : null)
}

/** Like {@link findStrayInFilter} for the topic pattern of an ACL rule. */
export function findStrayInPattern(pattern: string): string | null {
  if (/\$\{\w+\}/.test(pattern)) return 'has a variable that is not replaced: the variables are %u, %c and %t'
  if (/^\$delayed\/(?!#$|(?:\+|\d+)\/.)/.test(pattern)) return 'matches no delayed publish: write $delayed/+/TOPIC'
  return findStrayInFilter(pattern)
}

/**
 * The findings of {@link findStrayInPattern} for which a command refuses a rule. The others only cause a warning,
 * because released versions accept them, and a script may mean a topic such as `a,b` or `$delayed/orders`.
 */
export function findRefusedInPattern(pattern: string): string | null {
  const isRefused =
    findStray(pattern) !== null || /(?:^|\/)(?:\*\*?|[＃＋])(?:\/|$)|\$\{\w+\}|[,;] |[,;]$/.test(pattern)
  return isRefused ? findStrayInPattern(pattern) : null
}

/** Removes invisible characters, quotation marks at the ends, and the spaces around each level. */
export function withoutStrays(topic: string): string {
  const visible = topic.replace(HIDDEN, '').trim().replace(QUOTE_AT_END, '').replace(QUOTE_AT_END, '')
  return visible
    .split('/')
    .map((level) => level.trim())
    .join('/')
}

/**
 * Returns a warning such as `client id "dev1 " ends with a space`, as a list that is empty if the text is fine.
 * @param what the kind of text, such as `client id`
 */
export function strayWarnings(what: string, text: string | null, find: typeof findStray = findStray): string[] {
  const problem = text === null ? null : find(text)
  return problem === null ? [] : [`${what} ${quoteVisibly(text!.slice(0, 100))} ${problem}`]
}

/** Quotes text, and writes its invisible characters as escapes. */
export function quoteVisibly(text: string): string {
  return JSON.stringify(text).replace(HIDDEN, (character) => `\\u{${character.codePointAt(0)!.toString(16)}}`)
}

/** Quotes a name for a list if it has a stray character, which would otherwise go unnoticed. */
export function markStray(text: string): string {
  return findStray(text) === null ? text : quoteVisibly(text)
}
