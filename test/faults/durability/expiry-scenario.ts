import { mustConnect, type Stage } from './stage.ts'

/**
 * The short expiry interval, which ends while the node is down or soon after. Other sessions never expire, or expire at
 * once.
 */
const SHORT_SECONDS = 1
const LONG_SECONDS = 1_000

/**
 * Checks sessions that were online or offline when the node crashed. Expired ones must be gone, with their
 * subscriptions, and the others must survive. Returns the violations.
 */
export async function expiryScenario(stage: Stage): Promise<string[]> {
  const wrong: string[] = []
  const { talker: subscriber } = await mustConnect(stage, 'watcher')
  await subscriber.subscribe('detached', 1)
  subscriber.drop()
  await mustConnect(stage, 'witness', { will: { topic: 'detached', payload: 'will', qos: 1 } })
  const names: { name: string; expirySeconds: number; present: boolean }[] = []
  for (const how of ['connected', 'left']) {
    for (const [kind, expirySeconds, present] of [
      ['short', SHORT_SECONDS, false],
      ['long', LONG_SECONDS, true],
      ['none', 0, false],
    ] as const) {
      const name = `${kind}-${how}`
      const { talker } = await mustConnect(stage, name, { properties: { sessionExpiryInterval: expirySeconds } })
      await talker.subscribe(`e/${name}`, 1)
      if (how === 'left') talker.drop()
      names.push({ name, expirySeconds, present })
    }
  }
  await stage.crash()
  await stage.start()
  // The sessions that were online are detached together after the start, so their expiry intervals run from then at the
  // latest. The witness's will shows that this has happened.
  const { talker: watcher } = await mustConnect(stage, 'watcher')
  if (!(await stage.until(() => watcher.payloads.length > 0))) wrong.push('witness: its will was not published')
  watcher.drop()
  await stage.pause(SHORT_SECONDS * 1_000 + 500)
  await stage.crash()
  await stage.start()
  const { talker: publisher } = await mustConnect(stage, 'publisher')
  for (const { name } of names) await publisher.publish(`e/${name}`, name)
  for (const { name, present } of names) {
    const { talker, sessionPresent } = await mustConnect(stage, name)
    if (sessionPresent !== present) wrong.push(`${name}: Session Present is ${sessionPresent}`)
    if (present) {
      await stage.until(() => talker.payloads.length > 0)
      if (talker.payloads.join() !== name) wrong.push(`${name}: its subscription gave "${talker.payloads.join()}"`)
    } else if (talker.payloads.length > 0) wrong.push(`${name}: the queue of the previous session still exists`)
    talker.drop()
  }
  return wrong
}
