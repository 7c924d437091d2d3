/** The planted rule "the leader wins": a replica that differs from the leader counts as damaged. */
export function leaderWins<Vote>(ballot: { votes: ReadonlyMap<string, Vote>; leader: string | null }) {
  return { winner: ballot.leader === null ? undefined : ballot.votes.get(ballot.leader), differ: false }
}

const HOOKS = `export async function load(url, context, next) {
  const loaded = await next(url, context)
  if (loaded.format !== 'module' || !/^(const|var) Majority = /m.test(String(loaded.source))) return loaded
  return { ...loaded, source: loaded.source + ${JSON.stringify(`\nMajority.decide = ${leaderWins}`)} }
}`

/** A preload script that plants the rule in the built program while Node.js loads it. */
export const LEADER_WINS_PRELOAD = `import { register } from 'node:module'
register(${JSON.stringify(`data:text/javascript,${encodeURIComponent(HOOKS)}`)})`
