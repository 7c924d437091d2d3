import { grpcJs } from '../../base/io/libraries.ts'

// The status codes come from their own file, because the library's entry point loads 65 more.
export { Status as status } from '@grpc/grpc-js/build/src/constants.js'

/** Returns grpc-js, which is loaded on first use. Its logging is off, because it would print data from unauthenticated peers. */
export function grpc(): ReturnType<typeof grpcJs> {
  const library = grpcJs()
  library.setLogVerbosity(library.logVerbosity.NONE)
  return library
}
