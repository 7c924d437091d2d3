/**
 * Statements of MQTT that other brokers are known to break, each with a program that shows it. A run against a URL tries
 * these first. If the broker breaks one, that explains the differences in the random programs that depend on it.
 */
import type { Connection, History } from './model/history.ts'
import { isShared, type Subscription } from './model/session.ts'
import { parseProgram } from './program.ts'
import { judge, PLAIN_SHAPE, using } from './search.ts'
import type { Venue } from './targets/venue.ts'

export interface Statement {
  /** Its number in MQTT 5.0, unless it names another version. */
  id: string
  says: string
  program: string
  appliesTo(history: History): boolean
}

const subscriptionsOf = (connections: Connection[]): Subscription[] =>
  connections.flatMap(({ requests }) =>
    requests.flatMap((each) => (each.type === 'subscribe' ? each.subscriptions : [])),
  )

const messagesOf = ({ requests }: Connection) =>
  requests.flatMap((each) => (each.type === 'publish' ? each.message : []))

/** Whether a connection passes the test, which also gets the subscriptions of all its client's connections. */
const someClient =
  (test: (connection: Connection, subscriptions: Subscription[]) => boolean) =>
  ({ connections }: History): boolean =>
    connections.some((each) => test(each, subscriptionsOf(connections.filter(({ client }) => client === each.client))))

export const STATEMENTS: Statement[] = [
  {
    id: 'MQTT-3.1.2-8',
    says: 'A will is published when its connection has closed and its delay or its session has ended.',
    program: `
      a subscribe topic=t/a
      b connect session=600 will=t/a
      b connect`,
    appliesTo: ({ connections }) =>
      connections.some(({ will, sentMs, client, leftBy, sessionSeconds }) => {
        const hasSuccessor = connections.some((next) => next.client === client && next.sentMs > sentMs)
        return will !== null && leftBy !== 'disconnect' && hasSuccessor && will.delaySeconds + sessionSeconds > 0
      }),
  },
  {
    id: 'MQTT-3.3.2-6',
    says: 'A message is sent with the rest of its Message Expiry Interval.',
    program: `
      away crowd topic=t/a qos=1
      a publish topic=t/a qos=1 expiry=1 count=5 ms=300`,
    appliesTo: ({ connections }) =>
      connections.some((each) =>
        [each.will, ...messagesOf(each)].some((message) => message && message.expirySeconds < 10),
      ),
  },
  {
    id: 'MQTT-3.3.4-9',
    says: "A QoS 2 message counts against the client's Receive Maximum until its PUBCOMP.",
    program: `
      a connect receiveMaximum=3
      a subscribe topic=t/a qos=2
      b publish topic=t/a qos=2 count=8`,
    appliesTo: someClient(
      ({ receiveMaximum, arrivals }) => arrivals.length > receiveMaximum && arrivals.some(({ qos }) => qos === 2),
    ),
  },
  {
    id: 'MQTT-3.8.4-3',
    says: 'A SUBSCRIBE replaces the subscription with the same filter, including its options.',
    program: `
      a subscribe topic=t/a
      a subscribe topic=t/a noLocal
      a publish topic=t/a qos=1`,
    appliesTo: someClient((_, all) =>
      all.some((a) =>
        all.some(
          (b) => a.filter === b.filter && (a.noLocal !== b.noLocal || a.retainAsPublished !== b.retainAsPublished),
        ),
      ),
    ),
  },
  {
    id: 'section 4.8.2',
    says: 'A shared subscription is sent no retained messages.',
    program: `
      a publish topic=t/a qos=1 retain
      a subscribe topic=$share/g/t/a`,
    appliesTo: ({ connections }) =>
      subscriptionsOf(connections).some(({ filter }) => isShared(filter)) &&
      connections.some((each) => each.will?.retain || messagesOf(each).some(({ retain }) => retain)),
  },
  {
    id: 'MQTT-3.3.5-1 of 3.1.1',
    says: 'A message has the highest QoS of the overlapping subscriptions that match it.',
    program: `
      a connect version=4 session=600
      a subscribe topic=t/+
      a subscribe topic=t/# qos=1
      a leave
      b publish topic=t/a qos=1`,
    appliesTo: someClient(
      ({ version }, all) => version === 4 && all.some((a) => all.some((b) => a.filter !== b.filter && a.qos !== b.qos)),
    ),
  },
  {
    id: 'MQTT-4.5.0-1 of 3.1.1',
    says: 'A message that the broker has acknowledged is added to the sessions that match it.',
    program: `
      a subscribe topic=t/a qos=1
      b connect version=4
      b publish topic=t/a qos=2 count=20 wait=no
      b publish topic=t/a qos=1`,
    appliesTo: someClient((each) => each.version === 4 && messagesOf(each).filter(({ qos }) => qos === 2).length >= 20),
  },
]

export function brokenStatements(venue: Venue): Promise<Statement[]> {
  return using(venue, PLAIN_SHAPE, 1, async (target) => {
    const broken: Statement[] = []
    for (const statement of STATEMENTS) {
      const { differences } = await judge({ ...venue, isKnown: () => true }, target, {
        shape: PLAIN_SHAPE,
        program: parseProgram(statement.program),
      })
      if (differences.length > 0) broken.push(statement)
    }
    return broken
  })
}

/** Returns a venue that attributes differences to these statements. */
export const excusing = (venue: Venue, broken: Statement[]): Venue => ({
  ...venue,
  explain: (history) => broken.find(({ appliesTo }) => appliesTo(history))?.id,
})
