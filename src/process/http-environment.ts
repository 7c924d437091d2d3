import type { HttpEnvironment } from '../base/net/http-client.ts'
import { version } from './version.ts'

/** Returns the User-Agent and the proxy variables for this node's outgoing HTTP requests. */
export function httpEnvironment(): HttpEnvironment {
  return { userAgent: `flockmq/${version()}`, variables: process.env }
}
