import { BrokerError } from '../../../base/errors.ts'

export type BackupProblem = 'not-a-backup' | 'newer' | 'truncated' | 'damaged'

/** A backup, or a block of one, that cannot be read. */
export class BackupFormatError extends BrokerError {
  readonly problem: BackupProblem

  constructor(problem: BackupProblem, message: string) {
    super('INVALID_ARGUMENT', message)
    this.problem = problem
  }
}

export function damaged(reason: string): BackupFormatError {
  return new BackupFormatError('damaged', `The backup is damaged: ${reason}`)
}
