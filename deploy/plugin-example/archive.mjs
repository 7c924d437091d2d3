// @ts-check
/**
 * Example plugin that appends messages to a file, one line of JSON each.
 *
 * A sub-broker delivers messages to receivers that are not MQTT clients. This one has a single receiver, the file. Yours
 * could have one receiver per database table, and add and remove routes while it runs.
 */
import { open } from 'node:fs/promises'
import { env } from 'node:process'

/** @import { Delivery, PluginContext, SubBrokerPlugin } from 'flockmq/plugin' */

/**
 * Creates the plugin and opens the archive file. If this function throws, the broker does not start.
 * @param {PluginContext} context
 * @returns {Promise<SubBrokerPlugin>}
 */
export default async function archive({ logger }) {
  const { ARCHIVE_FILE = 'archive.jsonl', ARCHIVE_TENANT = 'default', ARCHIVE_FILTER = '#' } = env
  const file = await open(ARCHIVE_FILE, 'a')
  return {
    name: 'archive',
    // The broker acknowledges a QoS 1 or 2 publish only after `deliver` has stored it.
    acknowledges: true,

    async start(receivers) {
      await receivers.add(ARCHIVE_TENANT, ARCHIVE_FILTER, 'file')
      logger.info({ file: ARCHIVE_FILE, filter: ARCHIVE_FILTER }, 'Archiving messages')
    },

    // Messages arrive in batches, which share one write and one sync. If this throws, the publishers must send them again.
    async deliver(deliveries) {
      await file.appendFile(deliveries.map(toLine).join(''))
      await file.datasync()
      return deliveries.map(() => 'ok')
    },

    stop: () => file.close(),
  }
}

/** @param {Delivery} delivery */
function toLine({ tenant, message }) {
  const { topic, qos, publisher, payload } = message
  return `${JSON.stringify({ tenant, topic, qos, publisher, payload: Buffer.from(payload).toString('base64') })}\n`
}
