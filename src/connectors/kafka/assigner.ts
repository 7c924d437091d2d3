import type { GroupAssignment, GroupPartitionsAssigner } from '@platformatic/kafka'

/**
 * Kafka's `roundrobin` strategy, which the leader of a consumer group runs: the partitions of all subscribed topics go to
 * the members in turn, and a member that does not subscribe to a topic is skipped. The library's version gives the
 * leader's topics to all members, so a group with different subscriptions would leave partitions unread.
 */
export const assignRoundRobin: GroupPartitionsAssigner = (_leader, members, _topics, metadata) => {
  const shares = [...members.keys()].sort().map((memberId) => ({
    memberId,
    assignments: new Map<string, GroupAssignment>(),
  }))
  const subscribers = new Map<string, typeof shares>()
  for (const share of shares) {
    for (const topic of new Set(members.get(share.memberId)!.topics)) subscribers.getOrInsert(topic, []).push(share)
  }
  let turn = 0
  for (const topic of [...subscribers.keys()].sort()) {
    const candidates = subscribers.get(topic)!
    for (let partition = 0; partition < (metadata.topics.get(topic)?.partitionsCount ?? 0); partition++) {
      const { assignments } = candidates[turn++ % candidates.length]!
      assignments.getOrInsert(topic, { topic, partitions: [] }).partitions.push(partition)
    }
  }
  return shares
}
