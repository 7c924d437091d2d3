import { nearest } from '../base/text/nearest.ts'

/** A mistake in the text of one field, found when a rule is compiled. The compiler adds the rule and the field. */
export class Mistake extends Error {
  /** The offset in the field's text, from 0. */
  readonly offset: number | null
  readonly hint: string | null

  constructor(problem: string, offset: number | null = null, hint: string | null = null) {
    super(problem)
    this.offset = offset
    this.hint = hint
  }
}

/** Returns the hint for an unknown name: the known one that it resembles, or else all of them. */
export function suggest(name: string, known: readonly string[]): string {
  const meant = nearest(name, known)
  return meant === null ? `use one of ${known.join(', ')}` : `did you mean ${meant}?`
}

/**
 * An expression or template has no value for a message. It is thrown, but it is no `Error`: a publisher can cause one
 * with every message, and a stack trace would cost more than the evaluation.
 */
export class Fault {
  /** The cause. It has no text from the message. */
  readonly problem: string
  /** The offset in the field's text, from 0. */
  readonly offset: number | null
  /** The text from the message that caused the fault. */
  readonly quoted: string | null

  constructor(problem: string, offset: number | null = null, quoted: string | null = null) {
    this.problem = problem
    this.offset = offset
    this.quoted = quoted
  }
}

/** Thrown when a rule reads the payload of an empty retained message. The rule then cannot decide, and has not failed. */
export const NO_PAYLOAD = new Fault('the message deletes a retained message, and has no payload')
