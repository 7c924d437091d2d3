import { BrokerError } from '../base/errors.ts'
import type { TenantId } from '../base/ids.ts'

/** A tenant has retained all that it may. */
export class RetainFull extends BrokerError {
  /** What it has too many of. */
  readonly of: 'topics' | 'bytes'

  constructor(tenant: TenantId, of: 'topics' | 'bytes', limit: number) {
    super('QUOTA_EXCEEDED', `Cannot retain a message: tenant "${tenant}" may retain ${limit} ${of}`)
    this.of = of
  }
}
