"""A paho-mqtt consumer with a persistent session and otherwise default settings. See program-consumer.ts."""

import sys
import time

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

host, port, client_id, topic_filter, qos, version = sys.argv[1:]
if version == "5":
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    client.connect(host, int(port), clean_start=False, properties=properties)
else:
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=False)
    client.connect(host, int(port))
client.on_connect = lambda *_: client.subscribe(topic_filter, int(qos))
client.on_message = lambda _client, _data, message: print(time.time(), message.payload.decode(), flush=True)
client.loop_forever()
