import { BrokerError } from './errors.ts'

/** The refusal of a change that is based on an outdated version of a definition. */
export class VersionConflict extends BrokerError {
  readonly currentVersion: number

  constructor(subject: string, expected: number, current: number) {
    const cause = `the current version is ${current}, not ${expected}`
    super('CONFLICT', `Cannot change ${subject}: ${cause}; read it again, and repeat the change`)
    this.currentVersion = current
  }
}

/**
 * Throws unless a definition has the version that the caller has read. Call it inside the compare-and-set attempt that
 * stores the change.
 * @param expected absent for an unconditional change
 * @param current 0 if nothing is stored
 */
export function checkVersion(subject: string, expected: number | null | undefined, current: number): void {
  if ((expected ?? current) !== current) throw new VersionConflict(subject, expected!, current)
}
