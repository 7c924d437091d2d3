/**
 * A cluster rolls forward only from the previous release. A replica of an older one would halt at the first Raft command
 * that it does not know, so this node has no links to such a peer, and calls none of its services.
 */

const [MAJOR, MINOR] = [0, 8]

/** The oldest release that can share a cluster with this one. */
export const OLDEST_PEER = `${MAJOR}.${MINOR}.0`

/** @param version as a member gossips it, such as `0.7.0+1a2b3c4d`, or empty if it gossips none */
export function isTooOld(version: string): boolean {
  const [major = 0, minor = 0] =
    /^(\d+)(?:\.(\d+))?/
      .exec(version)
      ?.slice(1)
      .map((part = '0') => Number(part)) ?? []
  return major === MAJOR ? minor < MINOR : major < MAJOR
}

export function describeTooOld(name: string, version: string): string {
  return (
    `Node ${name} runs ${version === '' ? 'an unknown version' : `version ${version}`}, and this node connects to no release before ${OLDEST_PEER}. ` +
    'Stop all nodes, and start them with the new release'
  )
}
