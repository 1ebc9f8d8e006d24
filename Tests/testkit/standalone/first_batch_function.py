"""A stand-in for the batch function that FIRST registers: ours, from what it is called with and returns. It answers
nothing, but writes down what it was given."""


def chunked_vllm_inference_function(parameters):
    import json
    import os

    folder = parameters["model_params"]["output_folder_path"]
    path = os.path.join(folder, "given.json")
    with open(path, "w") as file:
        json.dump(parameters, file)
    return json.dumps({"results_file": path, "progress_file": path, "total_tokens": 10, "num_responses": 1, "lines_processed": 1,
                       "duration_sec": 1.5, "throughput_tokens_per_sec": 6.7})
