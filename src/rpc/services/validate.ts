import { BrokerError } from '../../base/errors.ts'

const PAGE_DEFAULT = 100

/** Returns the error for a request field that is not what the method needs. `name` is as in the .proto file. */
export function invalidField(name: string, wanted: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid request: "${name}" must be ${wanted}`)
}

/** Returns the page size for a request's `limit` field, in which 0 selects the default. */
export function pageLimit(limit: number, max: number): number {
  if (limit > max) throw invalidField('limit', `at most ${max}`)
  return limit === 0 ? PAGE_DEFAULT : limit
}
