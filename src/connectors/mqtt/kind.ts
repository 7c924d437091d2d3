import type { ConnectorKind } from '../contract.ts'
import { checkMqttDefinition, MQTT_OPTIONS, type MqttDefinition } from './definition.ts'

export const MQTT_KIND = {
  label: 'MQTT bridge',
  description: 'Exchanges messages with another MQTT broker, in either direction.',
  options: MQTT_OPTIONS,
  check: checkMqttDefinition,
  loadDriver: async () => (await import('./driver.ts')).mqttDriver,
  sendsByRule: true,
  destinationKeys: ['url', 'username', 'password', 'clientId', 'tls.cert', 'tls.serverName'],
  source: {
    keys: ['url', 'username', 'clientId', 'cleanSession'],
    warning: 'if that selects another remote session, the inbound messages in the old one are not received',
  },
  connectionKeys: ['url', 'protocol', 'clientId', 'username', 'password'],
  addressExample: 'mqtts://broker.example:8883',
  optionLabels: {
    protocol: 'MQTT version',
    attemptsMax: 'Maximum attempts',
    inFlightMax: 'Maximum in flight',
    packetBytesMax: 'Maximum packet size',
    'tls.alpn': 'ALPN protocol',
  },
} satisfies ConnectorKind<MqttDefinition>
