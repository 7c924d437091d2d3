/**
 * Libraries that most starts and most commands do not need. Each function loads its library on the first call, so do not
 * call one at the top level of a module. A call throws if the files cannot be read, for example while an upgrade replaces
 * them, and the next call tries again.
 */
import { createRequire } from 'node:module'

const require = createRequire(import.meta.url)

export const editDistance = lazy<typeof import('damerau-levenshtein')>('damerau-levenshtein')
/** The WHATWG Encoding Standard, of which Node.js lacks the part that reads a byte order mark. */
export const encoding = lazy<typeof import('@exodus/bytes/encoding-lite.js')>('@exodus/bytes/encoding-lite.js')
export const grpcJs = lazy<typeof import('@grpc/grpc-js')>('@grpc/grpc-js')
export const pg = lazy<typeof import('pg')>('pg')
export const promClient = lazy<typeof import('prom-client')>('prom-client')
export const protobuf = lazy<typeof import('protobufjs')>('protobufjs')
export const ws = lazy<typeof import('ws')>('ws')
export const yaml = lazy<typeof import('yaml')>('yaml')

function lazy<Library>(name: string): () => Library {
  let library: Library | undefined
  return () => (library ??= require(name) as Library)
}
