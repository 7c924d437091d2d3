import type { ConnectorKind } from '../contract.ts'
import { checkKafkaDefinition, KAFKA_OPTIONS, type KafkaDefinition } from './definition.ts'

export const KAFKA_KIND = {
  label: 'Kafka',
  description: 'Writes messages to Kafka topics, and publishes Kafka records as messages.',
  options: KAFKA_OPTIONS,
  check: checkKafkaDefinition,
  loadDriver: async () => (await import('./driver.ts')).kafkaDriver,
  sendsByRule: true,
  destinationKeys: ['brokers', 'sasl.username', 'sasl.password', 'tls.cert', 'tls.serverName', 'events.topic'],
  source: {
    keys: ['brokers', 'groupId'],
    warning: 'if that selects another consumer group, reading starts at its offsets or at startFrom',
  },
  connectionKeys: ['brokers', 'tls.enabled', 'sasl.mechanism', 'sasl.username', 'sasl.password'],
  addressExample: 'kafka-1.example:9092',
  optionLabels: {
    brokers: 'Bootstrap brokers',
    'sasl.mechanism': 'SASL mechanism',
    'sasl.username': 'User name',
    'sasl.password': 'Password',
    'events.topic': 'Kafka topic for events',
    'events.key': 'Record key for events',
    'events.headers': 'Record headers for events',
    recordBytesMax: 'Maximum record size',
    groupId: 'Consumer group',
    topic: 'Kafka topic',
    mqttTopic: 'MQTT topic',
    key: 'Record key',
  },
} satisfies ConnectorKind<KafkaDefinition>
