"""Adds up numbers on so many workers at once, after it has looked whether the master's page would end it."""

import os
import socket
import sys
from operator import add
from urllib.request import urlopen

from pyspark import SparkConf, SparkContext

workers = int(sys.argv[1])
settings = {
    "spark.cores.max": workers,
    "spark.executor.cores": 1,
    # It begins once all of them are there.
    "spark.scheduler.minRegisteredResourcesRatio": 1,
    "spark.scheduler.maxRegisteredResourcesWaitingTime": "20min",
}
spark = SparkContext(conf=SparkConf().setAll(settings.items()))

master = f"http://{os.environ['SPARK_LOCAL_IP']}:8080/"
page = urlopen(master).read().decode()
assert spark.applicationId in page, "the page shows the job"
assert "app/kill" not in page, "the page offers to end the job"

# The tasks of a barrier run all at once, so each has a worker of its own.
numbers = spark.parallelize(range(1000), workers).barrier()
sums = numbers.mapPartitions(lambda part: [(socket.gethostname(), sum(part))]).reduceByKey(add).collectAsMap()
print("sum:", sum(sums.values()), "from", *sorted(sums))
