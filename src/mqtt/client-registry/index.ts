/**
 * The client registry ensures that a client id has one connection in the whole cluster. Rendezvous hashing assigns each
 * client id to a live node, its *owner*. The node with the connection, the *claimant*, sends the owner a claim with the
 * CONNECT's timestamp before it sends CONNACK. The latest claim wins, ordered by timestamp and then node id.
 *
 *     new claimant              owner              old claimant
 *          | ------ claim ------> |                      |
 *          |                      | ------- close -----> |  DISCONNECT 0x8E, detach the session,
 *          |                      | <----- withdraw ---- |  wait for forwarded publishes
 *          | <----- granted ----- |                      |
 *       CONNACK
 *
 * `ClientRegistry` is a pure state machine for both roles. It knows nothing of sessions or sockets, and its driver
 * supplies the membership.
 *
 * - Workers are claimants, but not owners. A worker's claims and digests therefore go to one process per node, in fuller
 *   batches, and the owners do not change when a worker restarts.
 * - Clock skew: if an already granted claim has a later timestamp, the new CONNECT retries with a time just after it.
 *   A wrong clock therefore never locks a client out.
 * - Latency: a CONNECT normally waits one round trip. It waits at most 1.5 s for another connection to close, and at
 *   most 3 s for an owner that does not respond.
 * - Ordering: a closed publisher's claim stays until its messages have reached the other nodes, so that its next
 *   connection cannot overtake them from another node. There is no wait if it forwarded nothing or reconnects to the
 *   same node.
 * - Membership changes: claims move to their new owners at 25,000 per second, and those of waiting CONNECTs move
 *   immediately. While nodes disagree about membership, a client id may have two connections. That is resolved within
 *   5 s once they agree.
 * - Crashes: a node whose link has been down for 0.4 s is excluded, long before gossip declares it dead. After a crash,
 *   a CONNECT therefore waits about half a second.
 * - Lost messages: every second, a claimant sends each owner the count and the XOR of the hashes of its claims. On a
 *   mismatch it sends all of them again. This one mechanism covers restarts, broken links and nodes wrongly declared
 *   dead.
 * - Memory: each connection has one record at its claimant and one at its owner. Above `claimsMax`, claims are granted
 *   without being stored.
 *
 * Persistent sessions are claimed too, so that an older connection closes early, but `inbox` decides which connection
 * owns the session.
 */

export {
  type ClaimedConnection,
  ClientRegistryDriver,
  type ClientRegistryDriverOptions,
  type ClusterClients,
} from './driver.ts'
