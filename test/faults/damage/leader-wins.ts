import type { Patches } from './program.ts'

/** The planted rule "the leader wins": a replica that differs from the leader counts as damaged. */
export function leaderWins<Vote>(ballot: { votes: ReadonlyMap<string, Vote>; leader: string | null }) {
  return { winner: ballot.leader === null ? undefined : ballot.votes.get(ballot.leader), differ: false }
}

export const LEADER_WINS: Patches = { Majority: `Majority.decide = ${leaderWins}` }
