import { choice, field, list, object, orNull, record, TEXT } from '../../api/schema.ts'

export /** The audit log also stores an entry in this form. */
const ENTRY = object({
  timeMs: field('integer', 'When the outcome was known, in milliseconds since 1970.'),
  node: field('string', 'The node that received the call.'),
  caller: orNull('string', 'The name of the token, or null if the call failed authentication.'),
  callerTenant: orNull('string', 'The tenant that the token is restricted to, if any.'),
  address: field('string', 'The IP address that the call came from. Empty for a change by a configuration file.'),
  protocol: choice(['http', 'grpc', 'file'], { type: 'string' }),
  operation: field('string', 'The HTTP method and route, or the gRPC service and method.'),
  tenant: orNull('string', 'The tenant that the call names, or null for a cluster-wide operation.'),
  target: record(TEXT, {
    description:
      'The parameters that identify what the call acts on. `fields` has the names of the fields in its body.',
  }),
  outcome: choice(['ok', 'refused', 'failed'], { type: 'string' }),
  error: orNull('string', 'The error code, or null if the call succeeded.'),
})
export const ENTRIES = object({
  entries: list(ENTRY),
  next: orNull('string', 'Pass as `after` to get older entries. null on the last page.'),
})
