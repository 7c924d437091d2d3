import type { TenantId } from '../domain/ids.ts'
import { RetainedOverQuota } from '../domain/refusals.ts'

/** The tenant has reached its quota of retained messages. */
export class RetainFull extends RetainedOverQuota {
  /** Which of the tenant's retained message quotas was exceeded. */
  readonly of: 'topics' | 'bytes'

  constructor(tenant: TenantId, of: 'topics' | 'bytes', limit: number) {
    super(`Retained message quota exceeded: tenant "${tenant}" may retain ${limit} ${of}`)
    this.of = of
  }
}

/** Several retained messages do not fit the tenant's quota together. A smaller write may still fit. */
export class RetainReservationRefused extends RetainedOverQuota {
  constructor(tenant: TenantId, of: 'topics' | 'bytes', limit: number, needed: number) {
    super(
      `Retained message quota exceeded: tenant "${tenant}" may retain ${limit} ${of}, and the message and its outputs need ${needed} more`,
    )
  }
}
