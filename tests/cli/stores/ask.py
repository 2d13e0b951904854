"""One question to the server, as somebody else's program asks it: METHOD and its arguments in JSON; the answer in JSON."""

import json
import sys

import boto3
import botocore.config

url, authority, profile, method, arguments = sys.argv[1:]
# Else uploads are chunked, and the front reads only bodies with a length.
config = botocore.config.Config(request_checksum_calculation="when_required")
client = boto3.Session(profile_name=profile, region_name="eu-1").client("s3", endpoint_url=url, verify=authority, config=config)
answer = getattr(client, method)(**json.loads(arguments)) or {}
if "Body" in answer:
    answer["Body"] = answer["Body"].read().hex()
print(json.dumps(answer, default=str))
