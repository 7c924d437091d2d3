import type { Gate } from '../../../../src/cluster/feature-gates.ts'

/** A note is a setting `TENANT/NAME` in the cluster metadata. Its value is JSON: `{"text": "..."}`. */
export const NOTES_SECTION = 'notes'
/** A real service has a row in the table of gates, and needs no cast. */
export const NOTES_GATE = 'notes' as Gate

export function encodeNote(text: string): Uint8Array {
  return Buffer.from(JSON.stringify({ text }))
}

/** Throws if the value is not a note. */
export function decodeNote(value: Uint8Array): string {
  const { text } = JSON.parse(Buffer.from(value).toString()) as { text?: unknown }
  if (typeof text !== 'string') throw new Error('The note has no text')
  return text
}
