"""A paho-mqtt consumer with a persistent session and otherwise default settings. See program-consumer.ts."""

import asyncio
import random
import sys
import time

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

host, port, client_id, topic_filter, qos, version, window, *job_seconds = sys.argv[1:]
if version == "5":
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    if int(window) > 0:
        properties.ReceiveMaximum = int(window)
    client.connect(host, int(port), clean_start=False, properties=properties)
else:
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=False)
    client.connect(host, int(port))
client.on_connect = lambda *_: client.subscribe(topic_filter, int(qos))


def record(_client, _data, message):
    print(time.time(), message.payload.decode(), flush=True)


def start_job(_client, _data, message):
    jobs.call_soon_threadsafe(jobs.call_later, random.uniform(*map(float, job_seconds)), finish_job, message)


def finish_job(message):
    record(client, None, message)
    client.ack(message.mid, message.qos)


if job_seconds:
    jobs = asyncio.new_event_loop()
    client.manual_ack_set(True)
    client.on_message = start_job
    client.loop_start()
    jobs.run_forever()
else:
    client.on_message = record
    client.loop_forever()
