import { PAYLOAD_ROLE } from '../rpc/access/api-roles.ts'
import { RETAIN_PROTO, type RetainRpc } from '../rpc/generated/retain.ts'
import type { ServiceDefinition, ServiceHost, Stub } from '../rpc/index.ts'

/**
 * The deadline of a call to the Retain service. It is longer than a range request waits for a quorum, so that the
 * caller gets the real error instead of a timeout.
 */
const DEADLINE_MS = 15_000
/** The deadline of the `Expire` call. It is long because that call scans all of a tenant's retained messages. */
const EXPIRE_DEADLINE_MS = 300_000

const READ = { tenantField: 'tenant', idempotent: true, deadlineMs: DEADLINE_MS } as const
const CHANGE = { ...READ, idempotent: false } as const

export const RETAIN_SERVICE: ServiceDefinition<RetainRpc> = {
  proto: RETAIN_PROTO,
  role: 'retain',
  methods: {
    get: { ...READ, access: 'publish' },
    match: { ...READ, access: PAYLOAD_ROLE },
    list: { ...READ, access: 'read' },
    set: { ...CHANGE, access: 'publish' },
    clear: { ...CHANGE, access: 'publish' },
    clearMatching: { ...CHANGE, access: 'publish' },
    expire: { ...CHANGE, deadlineMs: EXPIRE_DEADLINE_MS, access: 'publish' },
  },
}

export type RetainClient = Stub<RetainRpc>

/**
 * Creates a gRPC client that sends requests about retained messages to any node that serves them.
 * @param isEvicted whether this node is slow, and must leave new messages to another
 */
export function createRetainClient(host: ServiceHost, isEvicted: () => boolean): RetainClient {
  const { any, remote } = host.client(RETAIN_SERVICE)
  return { ...any, set: (request, options) => (isEvicted() ? remote : any).set(request, options) }
}
