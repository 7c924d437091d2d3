import { RULE_LIMITS, type RuleWarning } from './contract.ts'
import { Fault } from './errors.ts'

/** The prices of operations in units of work. A unit takes 10 to 20 ns with the worst known inputs. */
export const COST = {
  /** One node of an expression, one part of a template, or one element that is compared or copied. */
  step: 10,
  /** One key of a map that is parsed, listed, copied or written. */
  key: 30,
  /** One key that begins with a digit and is added to a map. */
  numericKey: 400,
  /** One fault that is thrown and caught. */
  fault: 1_000,
  /** One output, without its routing. */
  output: 200,
  /** One byte of MQTT properties that is decoded or encoded. */
  propertyByte: 10,
  /** One instruction of a pattern, for one character of its input. */
  patternStep: 4,
  /** What `otherwise` may spend beyond the limit. */
  reserve: 100_000,
} as const

export const OUT_OF_WORK = new Fault('the rules need more work for this message than the limit allows')

/** Maximum warnings that one rule reports for its definition, and for one message. */
export const WARNINGS_MAX = 4

/** Counts the work and the warnings for one message. An operation whose time depends on its input pays before it runs. */
export class Work {
  spent = 0
  /** The field of the rule that is being evaluated, for the report of a fault or a warning. */
  field = ''
  /** The warnings of the current rule. */
  warnings: RuleWarning[] | null = null

  /** Reports a result that is probably not what the rule's author meant. `message` has no text from the message. */
  warn(message: string, offset: number): void {
    this.warnings ??= []
    if (this.warnings.length === WARNINGS_MAX) return
    for (const { field, position } of this.warnings) if (field === this.field && position === offset + 1) return
    this.warnings.push({ field: this.field, position: offset + 1, message })
  }

  spend(units: number): void {
    if (this.spent + units > RULE_LIMITS.workPerMessage) throw OUT_OF_WORK
    this.spent += units
  }

  /** Pays for copying, comparing or hashing characters or bytes. */
  copy(length: number): void {
    this.spend(length >> 2)
  }

  /** Pays for a text or byte string that is about to be built, and checks its length. */
  build(length: number, offset: number | null): void {
    if (length > RULE_LIMITS.valueBytes) throw tooLong(offset)
    this.copy(length)
  }
}

export function tooLong(offset: number | null): Fault {
  return new Fault(`the value is longer than ${RULE_LIMITS.valueBytes} bytes`, offset)
}
