/** Every request gets the right response in time, and the broker closes no connection without a reason. */
import { type Connection, endingMs, maintenanceMs, overflowMs, patienceOf } from './history.ts'
import { excuseRefusal, mayRefuseSession } from './limits.ts'
import { nameOf, type Run } from './run.ts'
import type { Subscriber } from './subscriber.ts'
import { respondedByMs } from './waiting.ts'

export function checkConnections(run: Run, { client, connections }: Subscriber): void {
  for (const [i, connection] of connections.entries()) {
    const { leftMs, leftBy, closedMs, result } = connection
    if (closedMs < leftMs) checkClose(run, connection)
    if (leftBy === 'takeover' && closedMs === Infinity)
      run.report('two connections of one client', client, 'kept its older connection', true)
    if (result === 'accepted') checkSessionPresent(run, connection, connections.slice(0, i))
    checkResponses(run, connection)
  }
}

function checkClose(run: Run, connection: Connection): void {
  const { client, node, version, requests, result, sentMs, closedMs } = connection
  const isStopping = maintenanceMs(run.history, node, { fromMs: sentMs, untilMs: closedMs }) < Infinity
  if (run.excuse('closed by a drain or restart', isStopping)) return
  if (run.excuse('closed at a full queue', overflowMs(run.history, connection) <= closedMs)) return
  const pending = run.messages.filter(
    ({ request, qos }) => qos > 0 && request?.result === null && requests.includes(request),
  )
  if (result !== 'accepted') {
    if (!run.excuse('session refused at the quota of queued bytes', mayRefuseSession(run, connection)))
      run.report('connection refused', client, `on node ${node}`)
  } else if (version === 5 || pending.length === 0) run.report('disconnected', client, `on node ${node}`)
  // MQTT 3.1.1 refuses a publish by closing the connection.
  else if (!pending.some((message) => excuseRefusal(run, message)))
    run.report('refused without a limit', client, nameOf(pending[0]!))
}

function checkSessionPresent(run: Run, connection: Connection, earlier: Connection[]): void {
  const { client, cleanStart, sessionPresent, sentMs, respondedMs } = connection
  const last = earlier.at(-1)
  // A CONNECT without a CONNACK may have created or deleted a session.
  if (last !== undefined && last.result !== 'accepted' && !cleanStart) return
  const keptMs = cleanStart || last === undefined ? 0 : last.sessionSeconds * 1_000
  const patienceMs = patienceOf(run.history)
  const isKept =
    keptMs > 0 && respondedMs < endingMs(run.history, last!) + keptMs - (run.history.isAnyBroker ? 1_000 : 0)
  const isGone = keptMs === 0 || sentMs > Math.min(last!.leftMs, last!.closedMs) + keptMs + patienceMs
  const mayLinger = keptMs > 0 && run.history.maintenance.length > 0
  if (isKept && !sessionPresent) run.report('session lost', client, 'got no Session Present')
  if (isGone && sessionPresent && !run.excuse('expired session resumed after maintenance', mayLinger))
    run.report('session that had ended', client, 'got Session Present')
}

function checkResponses(run: Run, connection: Connection): void {
  const { client, requests, stalls, leftMs, closedMs } = connection
  const unread = stalls.filter(({ of }) => of === 'reads')
  const untilMs = Math.min(leftMs, closedMs)
  for (const request of [{ ...connection, type: 'connect' } as const, ...requests]) {
    const { type, sentMs, respondedMs } = request
    if (type === 'publish' && request.message.qos === 0) continue
    const what = type === 'publish' ? nameOf(request.message) : `its ${type}`
    const waitedMs = Math.min(respondedMs, untilMs)
    if (waitedMs === Infinity) run.report(`no response to a ${type}`, client, `waits for ${what}`, true)
    else if (waitedMs > respondedByMs(run, type, sentMs, unread))
      run.report(`late response to a ${type}`, client, `waited ${Math.round(waitedMs - sentMs)} ms for ${what}`)
    else run.excuse('response behind a backlog or a pause', waitedMs - sentMs > patienceOf(run.history))
    if (type !== 'publish' && type !== 'connect' && request.result !== null && request.result !== 'accepted')
      run.report(`${type} refused`, client, 'got a negative response')
  }
  for (const qos of [1, 2]) {
    const publishes = requests.filter((each) => each.type === 'publish' && each.message.qos === qos)
    if (publishes.some((each, i) => i > 0 && each.respondedMs < publishes[i - 1]!.respondedMs))
      run.report('acknowledgements out of order', client, `at QoS ${qos}`)
  }
}

/** Only a limit refuses a publish. One may also fail while its node stops. */
export function checkRefusals(run: Run): void {
  for (const message of run.messages) {
    const { request, publisher } = message
    if (request === null || request.result === null || request.result === 'accepted') continue
    const { node } = [...run.history.connections, ...run.history.batches].find(({ requests }) =>
      requests.includes(request),
    )!
    const stopMs = maintenanceMs(run.history, node, { fromMs: request.sentMs, untilMs: request.respondedMs })
    if (run.excuse('publish failed by a drain or restart', stopMs < Infinity)) continue
    if (!excuseRefusal(run, message)) run.report('refused without a limit', publisher, nameOf(message))
  }
}
