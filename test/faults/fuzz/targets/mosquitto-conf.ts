import { decodeText } from '../../../../src/base/io/text-file.ts'
import { formatConfig } from '../../../../src/features/import/cli/run.ts'
import { fixture, fromMosquitto } from '../../../modules/features/import/convert.ts'
import type { FuzzTarget } from '../fuzz.ts'

const files = { passwd: fixture('passwd'), acl: fixture('acl'), 'conf.d/bridge.conf': fixture('conf.d/bridge.conf') }
const PER_LISTENER = `per_listener_settings true
listener 8883
certfile cert.pem
keyfile key.pem
cafile ca.pem
require_certificate true
use_identity_as_username true
acl_file acl
listener 0 /run/mqtt.sock
allow_anonymous true
max_qos 1
${fixture('conf.d/bridge.conf')}restart_timeout 5 30
bridge_cafile ca.pem
`

/** `flockmq import mosquitto`. Each input is read as the configuration, after it has been read as a password file. */
export const target: FuzzTarget = {
  samples: () => [fixture('mosquitto.conf'), PER_LISTENER, files.passwd].map((text) => Buffer.from(text)),
  run(input) {
    const text = decodeText(input)
    fromMosquitto('password_file passwd', { passwd: text })
    return formatConfig('mosquitto', fromMosquitto(text, files))
  },
}
