import type { CallContext, MethodPolicy, ServiceDefinition } from './contract.ts'

const UNARY_DEADLINE_MS = 3_000

/** One method of a service, without its request and response types. */
export interface Method extends MethodPolicy {
  /** The fully qualified name of the service. */
  service: string
  file: string
  /** The gRPC method's name in TypeScript, such as `getClient`. */
  key: string
  /** The name in the .proto file, such as `GetClient`. */
  name: string
  /** The HTTP/2 path, such as `/flockmq.mqtt.v1.Mqtt/GetClient`. */
  path: string
  kind: 'unary' | 'stream'
  deadlineMs: number
}

/** A server's implementation of a method. It returns a promise if the method is unary, and otherwise an async iterable. */
export type Handler = (request: object, call: CallContext) => unknown

export function methodsOf<Server>({ proto, methods }: ServiceDefinition<Server>): Method[] {
  return (Object.keys(proto.methods) as (keyof Server & string)[]).map((key) => {
    const name = key[0]!.toUpperCase() + key.slice(1)
    const kind = proto.methods[key]
    const policy = methods[key] as MethodPolicy
    const deadlineMs = policy.deadlineMs ?? (kind === 'unary' ? UNARY_DEADLINE_MS : Number.POSITIVE_INFINITY)
    return {
      ...policy,
      service: proto.name,
      file: proto.file,
      key,
      name,
      path: `/${proto.name}/${name}`,
      kind,
      deadlineMs,
    }
  })
}

/** Returns the server's implementation of the method, bound to the server, or null if it has none. */
export function handlerOf(server: unknown, { key }: Method): Handler | null {
  return (server as Record<string, Handler | undefined>)[key]?.bind(server) ?? null
}
