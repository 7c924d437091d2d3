/**
 * Makes text from clients safe to print. Client ids, user names and topics can contain characters that a terminal executes
 * (C0 and C1 controls), that reorder or hide text (bidirectional and other format controls), or that start a new line.
 */

const UNSAFE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu
/**
 * The unsafe characters that must still be escaped in JSON text. C0 controls are left out: JSON already escapes them
 * inside strings, and uses line feeds for its layout.
 */
const UNSAFE_IN_JSON = /[\u007f-\u009f\p{Cf}\p{Zl}\p{Zp}]/gu

/**
 * Replaces each control or formatting character with an escape such as `\u{9b}`, so that the text prints safely on one
 * line.
 */
export function escapeText(text: string): string {
  return text.replace(UNSAFE, (character) => `\\u{${character.codePointAt(0)!.toString(16)}}`)
}

/** Escapes control characters like {@link escapeText}, but keeps line feeds and tabs. */
export function escapeLines(text: string): string {
  return text.replace(/[^\n\t]+/g, escapeText)
}

/** Rewrites the unsafe characters of a JSON text as `\uXXXX`. It parses to the same value. */
export function escapeJson(json: string): string {
  return json.replace(UNSAFE_IN_JSON, (character) =>
    character
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join(''),
  )
}
