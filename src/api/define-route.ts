/** Declares routes. The types of a handler, and of a client's call, are derived from the route's name and schemas. */
import type { Static, TObject, TProperties, TSchema } from '@sinclair/typebox'
import type { TenantId } from '../domain/ids.ts'
import type { ApiRequest, ApiRoute, Download, RouteOptions } from './routes.ts'
import type { Output } from './schema.ts'
import type { EventSink } from './sse.ts'

/** The path prefixes of an operation that exists both for the cluster and for one tenant. */
export type Scope = '' | '/tenants/{tenant}'

type OperationName = `${ApiRoute['method']} /${string}`

/** The names of an operation's path parameters. */
export type ParamsIn<Name> = Name extends `${string}{${infer Param}}${infer Rest}` ? Param | ParamsIn<Rest> : never

/** The query that a handler receives. */
export type QueryOf<Query extends TProperties> = Partial<Static<TObject<Query>>>

type BodySchema = TSchema | 'bytes' | undefined
type BodyOf<Body, Bytes> = Body extends TSchema ? Static<Body> : Body extends 'bytes' ? Bytes : undefined
type Awaitable<Value> = Value | Promise<Value>

/** The path parameters. If `Name` covers both scopes, the tenant may be undefined. */
type ParamsOf<Name> = {
  [Key in ParamsIn<Name>]: Key extends 'tenant' ? TenantIn<Name> : string
}
type TenantIn<Name> = Name extends `${string}{tenant}${string}` ? TenantId : undefined

type Request<Name, Query extends TProperties, Body> = ApiRequest<ParamsOf<Name>, QueryOf<Query>, BodyOf<Body, Buffer>>

interface Inputs<Query, Required, Body> extends RouteOptions {
  query?: Query
  requiredQuery?: readonly Required[]
  body?: Body
}

/** A route with the types that a client needs. `types` does not exist at run time. */
export type TypedRoute<Name, Query extends TProperties, Required, Body, Result> = ApiRoute & {
  types?: {
    name: Name
    query: QueryOf<Query>
    requiredQuery: Required
    body: BodyOf<Body, Blob | Uint8Array>
    result: Result
  }
}

/** The names of the fields, at any depth, that `Value` has and `Declared` lacks. */
type Undeclared<Value, Declared> = unknown extends Declared
  ? never
  : Value extends string | number | boolean | null | undefined
    ? never
    : Value extends readonly (infer Item)[]
      ? Undeclared<Item, FieldOf<Declared, number>>
      : {
          [Key in keyof Value]-?: [FieldOf<Declared, Key>] extends [never]
            ? Value[Key] extends undefined | ((...parts: never) => unknown)
              ? never
              : Key
            : Undeclared<Value[Key], FieldOf<Declared, Key>>
        }[keyof Value]
type FieldOf<Value, Key> = Value extends object ? (Key extends keyof Value ? Value[Key] : never) : never
type Lacks<Fields> = [Fields] extends [never] ? unknown : { schemaLacks: Fields }

/** Declares a route that responds with JSON. The handler must return the fields of `result`, and no others. */
export function route<
  Name extends OperationName,
  Result extends TSchema,
  Returned extends Output<Result>,
  Query extends TProperties = Record<never, never>,
  Required extends keyof Query = never,
  Body extends BodySchema = undefined,
>(
  name: Name,
  definition: Inputs<Query, Required, Body> & {
    result: Result
    handle: (request: NoInfer<Request<Name, Query, Body>>) => Awaitable<Returned>
  } & NoInfer<Lacks<Undeclared<Returned, Static<Result>>>>,
): NoInfer<TypedRoute<Name, Query, Required, Body, Static<Result>>> {
  return erased(name, definition)
}

/** Declares a route that streams server-sent events. `result` has the schema of each event's data, by event name. */
export function streamRoute<
  Name extends OperationName,
  Events extends TProperties,
  Query extends TProperties = Record<never, never>,
  Required extends keyof Query = never,
>(
  name: Name,
  definition: Inputs<Query, Required, undefined> & {
    result: Events
    stream: (request: NoInfer<Request<Name, Query, undefined>>, sink: NoInfer<SinkOf<Events>>) => Awaitable<() => void>
  },
): NoInfer<TypedRoute<Name, Query, Required, undefined, Static<TObject<Events>>>> {
  return erased(name, definition)
}

export type SinkOf<Events extends TProperties> = EventSink<{ [Event in keyof Events]: Output<Events[Event]> }>

/** Declares a route that responds with bytes. */
export function downloadRoute<Name extends OperationName, Query extends TProperties = Record<never, never>>(
  name: Name,
  definition: Inputs<Query, never, undefined> & {
    result: { description: string }
    download: (request: NoInfer<Request<Name, Query, undefined>>) => Awaitable<Download>
  },
): NoInfer<TypedRoute<Name, Query, never, undefined, Blob>> {
  return erased(name, definition)
}

/** Drops the types. This is safe because the server validates each request against the same schemas. */
function erased(name: OperationName, definition: object): ApiRoute {
  const [method, path] = name.replaceAll(/\{(\w+)\}/g, ':$1').split(' ')
  return { method, path, ...definition } as ApiRoute
}
