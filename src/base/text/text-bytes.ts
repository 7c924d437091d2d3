const BEYOND_LATIN_1 = /[\u0100-\uffff]/

/** The memory of a string's characters. V8 stores two bytes for each of them if any is beyond Latin-1. */
export function textBytes(text: string): number {
  return BEYOND_LATIN_1.test(text) ? 2 * text.length : text.length
}
