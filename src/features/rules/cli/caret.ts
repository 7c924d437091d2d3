import { escapeText } from '../../../base/text/escape.ts'

/** The characters that are shown on each side of the caret, so that a terminal does not wrap the line. */
const CONTEXT = 50

/** Formats two lines: the line of `text` that has the character `index`, and a caret under that character. */
export function formatCaret(text: string, index: number): string {
  const at = Math.min(index, text.trimEnd().length)
  const before = [...escapeText(text.slice(0, at).split('\n').at(-1)!)]
  const after = [...escapeText(text.slice(at).split('\n', 1)[0]!)]
  const left = before.length > CONTEXT ? ['.', '.', '.', ...before.slice(-CONTEXT)] : before
  const right = after.length > CONTEXT ? [...after.slice(0, CONTEXT), '...'] : after
  return `  ${left.join('')}${right.join('')}\n  ${' '.repeat(left.length)}^`
}
